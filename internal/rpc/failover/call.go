package failover

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"connectrpc.com/connect/v2"
	"github.com/google/uuid"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/rpc/frames"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

const (
	// pause is the time between two rounds over the addresses, unless an answer asks for another one.
	pause = 200 * time.Millisecond
	// maxPause bounds what an answer may ask for.
	maxPause = 2 * time.Second
)

// LeaderHeader is on an answer that a controller had from the leader: the leader's address.
const LeaderHeader = "Naradplane-Leader"

// Party is several addresses, of which any one can answer a call.
type Party struct {
	// Name is what an error calls one of them.
	Name  string
	Conns *Conns
	// Pick lists whom to ask, the best one first. It is asked before each round.
	Pick func(ctx context.Context, req proto.Message) ([]string, error)
	// Pool is told who answers; nil when the party are no controllers.
	Pool *Pool
	// Timeout bounds one attempt at one address, so that a silent host does not use up a call's time.
	Timeout func(req proto.Message) time.Duration
	// Attempt, if set, performs each attempt instead of Conns. last marks the final address of a round.
	Attempt func(ctx context.Context, address string, last bool, spec connect.Spec, req, res proto.Message) error
	// Patience is how long a call goes on while nobody answers at all. Each address is asked once in any case.
	Patience time.Duration
	// Rounds bounds how often each address is asked. Zero leaves it to the context, and to Patience.
	Rounds int
	// Passing are refusals that speak for one address alone, besides "no leader".
	Passing []planev1.ErrorReason
	// Final, if set, reports whether a reason in Passing nevertheless ends this request.
	Final func(req proto.Message, reason planev1.ErrorReason) bool
	// Harmless says that nobody minds whether a call is applied once more. Known says that the cluster knows
	// repetitions even without a request id. What is neither, and may have been applied, is not repeated.
	Harmless, Known bool
}

// call is one call of a party.
type call struct {
	*Party
	ctx  context.Context
	spec connect.Spec
	req  proto.Message

	tried   []Attempt // who did not answer, by address
	unknown error     // the first attempt that may have been applied
}

// Call asks until there is an answer, which may be a refusal. A request that has a field for a request id gets one.
func (p *Party) Call(ctx context.Context, spec connect.Spec, req, res proto.Message) error {
	c := &call{Party: p, ctx: ctx, spec: spec, req: withRequestID(req)}
	start := time.Now()
	for round := 1; ; round++ {
		addresses, err := p.Pick(ctx, c.req)
		if err != nil {
			return err
		}
		passed, err, final := c.round(addresses, res)
		if final {
			return err
		}
		wait := pause
		if d := DetailOf(passed).GetRetryAfter().AsDuration(); d > 0 {
			wait = min(d, maxPause)
		}
		if round == p.Rounds || passed == nil && time.Since(start) >= p.Patience || !backoff.Sleep(ctx, wait) {
			return c.ended(passed)
		}
	}
}

// round asks each address once. It is final with an answer, good or bad; otherwise passed is a refusal that another
// time, or another address, may not repeat, and nil when nobody answered.
func (c *call) round(addresses []string, res proto.Message) (passed, err error, final bool) {
	c.tried = nil
	for i := 0; i < len(addresses); i++ {
		address := addresses[i]
		err := c.attempt(address, i+1 == len(addresses), res)
		if err == nil {
			return nil, nil, true
		}
		detail := DetailOf(err)
		switch {
		case detail == nil:
			c.tried = append(c.tried, Attempt{address, err})
			if neverApplied(err) {
				break
			}
			c.Conns.CloseIdle()
			c.lost(err)
			if !c.repeatable() {
				return nil, fmt.Errorf("%w: %w", ErrOutcomeUnknown, err), true
			}
		case c.passes(detail):
			passed = err
			if detail.GetReason() == planev1.ErrorReason_ERROR_REASON_BUG {
				c.lost(err)
			}
			if a := detail.GetOwnerAddress(); a != "" && !slices.Contains(addresses, a) {
				addresses = append(slices.Clone(addresses), a)
			}
		case detail.GetReason() == planev1.ErrorReason_ERROR_REASON_LIMIT:
			return nil, c.ended(err), true // it speaks for this attempt alone
		default:
			return nil, err, true
		}
		if c.ctx.Err() != nil {
			return nil, c.ended(passed), true
		}
	}
	return passed, nil, false
}

func (c *call) attempt(address string, last bool, res proto.Message) error {
	proto.Reset(res)
	if c.Attempt != nil {
		return c.Attempt(c.ctx, address, last, c.spec, c.req, res)
	}
	err := c.Conns.At(address).Call(c.ctx, c.Timeout(c.req), c.spec, c.req, res)
	if c.Pool == nil {
		return err
	}
	switch detail := DetailOf(err); {
	case errors.Is(c.ctx.Err(), context.Canceled): // who asked has left, which says nothing about the address
	case err != nil && detail == nil:
		c.Pool.Silent(address)
	case err != nil && c.passes(detail):
		c.Pool.Passed(address)
	default:
		leader := ""
		if info, ok := connect.CallInfoForClientContext(c.ctx); ok {
			leader = info.ResponseHeader().Get(LeaderHeader)
		}
		c.Pool.Answered(address, leader)
	}
	return err
}

// passes says whether a refusal speaks for one address, or for one moment.
func (c *call) passes(d *planev1.ErrorDetail) bool {
	switch d.GetReason() {
	case planev1.ErrorReason_ERROR_REASON_NO_LEADER:
		return true
	case planev1.ErrorReason_ERROR_REASON_LIMIT:
		return d.GetRetryAfter() != nil
	}
	return slices.Contains(c.Passing, d.GetReason()) && (c.Final == nil || !c.Final(c.req, d.GetReason()))
}

// lost notes an attempt that may have been applied.
func (c *call) lost(err error) {
	if c.mutates() && c.unknown == nil {
		c.unknown = err
	}
}

// mutates says whether it matters that a call may have been applied.
func (c *call) mutates() bool {
	if c.Harmless {
		return false
	}
	name := c.spec.Procedure[strings.LastIndexByte(c.spec.Procedure, '/')+1:]
	for _, prefix := range []string{"Get", "List", "Describe"} {
		if strings.HasPrefix(name, prefix) {
			return false
		}
	}
	return c.spec.IdempotencyLevel == connect.IdempotencyUnknown
}

// repeatable says whether a call may be repeated after an unknown outcome.
func (c *call) repeatable() bool { return c.Known || !c.mutates() || requestIDField(c.req) != nil }

// ended is the error of a call that is given up. passed is the last refusal, or nil when nobody answered. Invariant I8:
// what may have been applied by an earlier attempt is not reported as refused.
func (c *call) ended(passed error) error {
	switch {
	case passed != nil && c.unknown != nil:
		return fmt.Errorf("%w: %w; then: %v", ErrOutcomeUnknown, c.unknown, passed)
	case passed != nil:
		return passed
	}
	e := &UnreachableError{Party: c.Name, Attempts: c.tried, Cause: c.ctx.Err()}
	if c.unknown != nil {
		e.Cause = errors.Join(ErrOutcomeUnknown, e.Cause)
	}
	return e
}

// neverApplied says whether a request certainly did nothing: it did not leave, or came to somebody who does not know
// it.
func neverApplied(err error) bool {
	var op *net.OpError
	var ce *connect.Error
	return errors.As(err, &op) && op.Op == "dial" || errors.As(err, &ce) && ce.Code() == connect.CodeUnimplemented
}

// requestIDField returns the field of a request by which the cluster knows its repetition; nil when it has none.
func requestIDField(m proto.Message) protoreflect.FieldDescriptor {
	f := m.ProtoReflect().Descriptor().Fields().ByName("request_id")
	if f == nil || f.Kind() != protoreflect.StringKind || f.IsList() {
		return nil
	}
	return f
}

// withRequestID returns m, or a copy of it with a request id where it lacks one.
func withRequestID(m proto.Message) proto.Message {
	f := requestIDField(m)
	if f == nil || m.ProtoReflect().Get(f).String() != "" {
		return m
	}
	m = proto.Clone(m)
	m.ProtoReflect().Set(f, protoreflect.ValueOfString(uuid.NewString()))
	return m
}

// Transport lets generated clients call a party.
type Transport struct {
	*Party
	// Perform is the party's Call when it is nil.
	Perform func(ctx context.Context, spec connect.Spec, req, res proto.Message) error
}

// NewClientStream implements connect.Transport. A stream of several messages stays with one address.
func (t Transport) NewClientStream(ctx context.Context, spec connect.Spec) (connect.ClientStream, error) {
	if spec.StreamType != connect.StreamTypeUnary {
		addresses, err := t.Pick(ctx, nil)
		if err != nil {
			return nil, err
		}
		if len(addresses) == 0 {
			return nil, &UnreachableError{Party: t.Name}
		}
		return t.Conns.At(addresses[0]).NewClientStream(ctx, spec)
	}
	if t.Perform == nil {
		t.Perform = t.Call
	}
	return frames.Unary(func(req, res proto.Message) error { return t.Perform(ctx, spec, req, res) }), nil
}
