package client

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/proto/naradnode/v1/nodev1connect"
)

// verifyingAgent answers a verification with err, after a delay.
type verifyingAgent struct {
	nodev1connect.UnimplementedLogServiceHandler
	delay time.Duration
	err   error
}

func (a verifyingAgent) VerifyPartition(
	ctx context.Context, _ *nodev1.VerifyPartitionRequest,
) (*nodev1.VerifyPartitionResponse, error) {
	if _, limited := ctx.Deadline(); limited {
		return nil, wire.ErrorToConnect(cluster.Invalid("timeout", "is set"))
	}
	backoff.Sleep(ctx, a.delay)
	return &nodev1.VerifyPartitionResponse{}, a.err
}

func (a verifyingAgent) start(t *testing.T) string {
	server, mux := connect.NewServer(), http.NewServeMux()
	nodev1connect.RegisterLogServiceHandler(server, a)
	connecthttp.Mount(mux, server)
	s := httptest.NewServer(mux)
	t.Cleanup(s.Close)
	return s.Listener.Addr().String()
}

func TestVerificationWaitsOnlyForAnOwnerThatAnswers(t *testing.T) {
	const attempt = 500 * time.Millisecond
	verify := func(t *testing.T, timeout time.Duration, agent string) error {
		t.Parallel()
		c, err := New(Options{Agents: []string{agent}, AttemptTimeout: attempt})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		ctx := t.Context()
		if timeout > 0 {
			var cancel context.CancelFunc
			ctx, cancel = context.WithTimeout(ctx, timeout)
			defer cancel()
		}
		_, err = c.Logs().VerifyPartition(ctx, &nodev1.VerifyPartitionRequest{Topic: "orders"})
		return err
	}
	t.Run("slow", func(t *testing.T) {
		if err := verify(t, 0, verifyingAgent{delay: 3 * attempt}.start(t)); err != nil {
			t.Error(err)
		}
	})
	for name, timeout := range map[string]time.Duration{"hung": 0, "hung, with a deadline": time.Hour} {
		t.Run(name, func(t *testing.T) {
			err := verify(t, timeout, startPausedAgent(t).address)
			if !errors.As(err, new(*UnreachableError)) || !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("got %v, want a timeout", err)
			}
		})
	}
	t.Run("redirected forever", func(t *testing.T) {
		redirect := wire.ErrorToConnect(cluster.Errorf(cluster.ReasonNotOwner, "the owner is down"))
		if err := verify(t, 0, verifyingAgent{err: redirect}.start(t)); err == nil {
			t.Error("the verification succeeded")
		}
	})
}
