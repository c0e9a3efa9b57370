package cli

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/proto/naradnode/v1/nodev1connect"
)

// slowOwner takes long enough for a verification that the command shows its progress.
type slowOwner struct {
	nodev1connect.UnimplementedLogServiceHandler
}

func (slowOwner) VerifyPartition(
	ctx context.Context, _ *nodev1.VerifyPartitionRequest,
) (*nodev1.VerifyPartitionResponse, error) {
	backoff.Sleep(ctx, diskProgressInterval+500*time.Millisecond)
	return &nodev1.VerifyPartitionResponse{}, ctx.Err()
}

func (slowOwner) RepairPartition(
	context.Context, *nodev1.RepairPartitionRequest,
) (*nodev1.RepairPartitionResponse, error) {
	return &nodev1.RepairPartitionResponse{}, nil
}

func TestRepairHasOnlyAnExplicitTimeLimit(t *testing.T) {
	t.Parallel()
	server, mux := connect.NewServer(), http.NewServeMux()
	nodev1connect.RegisterLogServiceHandler(server, slowOwner{})
	connecthttp.Mount(mux, server)
	var limited atomic.Bool
	agent := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Connect-Timeout-Ms") != "" {
			limited.Store(true)
			r.Header.Del("Connect-Timeout-Ms") // as in the frames protocol, which carries no deadline
		}
		mux.ServeHTTP(w, r)
	}))
	defer agent.Close()
	args := []string{"cluster", "partition", "repair", "orders/0", "--agent", agent.Listener.Addr().String()}
	r := run(t, "", args...)
	r.is(t, codeDone, "nothing to repair")
	if limited.Load() || !strings.Contains(r.stderr, "verifying orders/0 (") {
		t.Errorf("a request had a time limit (%v), or no progress was shown: %s", limited.Load(), r)
	}
	run(t, "", append(args, "--timeout", "500ms")...).is(t, codeTimeout, "stopped verifying orders/0 after 500ms")
}
