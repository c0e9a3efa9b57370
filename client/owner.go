package client

import (
	"context"
	"errors"
	"sync"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
)

// checksPerSilence is how many health checks an owner gets within the time for which it may be silent.
const checksPerSilence = 5

// readsPartition reports whether only a partition's owner can answer a request, at the speed of its disk.
func readsPartition(req proto.Message) bool {
	switch req.(type) {
	case *nodev1.VerifyPartitionRequest, *nodev1.RepairPartitionRequest:
		return true
	}
	return false
}

// callWhileOwnerAnswers waits for as long as the agent that has the request answers health checks. No fixed timeout
// would do, because a failing disk takes seconds for each bad block.
//
// Other agents keep redirecting to an owner that is down. The time spent on that counts as silence, unless the caller's
// deadline bounds it.
func (c *Client) callWhileOwnerAnswers(ctx context.Context, spec connect.Spec, req, res proto.Message) error {
	_, bounded := ctx.Deadline()
	limit := max(2*c.opts.AttemptTimeout, c.opts.Patience)
	ctx, expire := context.WithCancelCause(ctx)
	defer expire(nil)
	silence := time.AfterFunc(limit, func() { expire(errSilent) })
	defer silence.Stop()
	if bounded {
		silence.Stop()
	}
	patient := *c.agents
	patient.Attempt = func(
		ctx context.Context, address string, _ bool, spec connect.Spec, req, res proto.Message,
	) error {
		if bounded {
			silence.Reset(limit)
			defer silence.Stop()
		}
		// The checks get no values from ctx, which may carry the call's headers or a trace.
		checking, stop := context.WithCancel(context.Background())
		var checks sync.WaitGroup
		checks.Go(func() {
			for backoff.Sleep(checking, limit/checksPerSilence) {
				if patient.Conns.Answers(checking, address) {
					silence.Reset(limit)
				}
			}
		})
		err := patient.Conns.At(address).Call(ctx, 0, spec, req, res)
		stop()
		checks.Wait()
		if err != nil && context.Cause(ctx) == errSilent {
			return errHung
		}
		return err
	}
	return patient.Call(expiring{ctx}, spec, req, res)
}

// errSilent is the cause with which callWhileOwnerAnswers gives up.
var errSilent = errors.New("the owner is silent")

// expiring is a context that reports errSilent as a timeout, and not as the caller's cancellation.
type expiring struct{ context.Context }

func (c expiring) Err() error {
	if context.Cause(c.Context) == errSilent {
		return context.DeadlineExceeded
	}
	return c.Context.Err()
}
