package daemon

import (
	"net/http"

	"github.com/naradctl/naradctl-plane/internal/rpc/access"
	"github.com/naradctl/naradctl-plane/internal/rpc/budget"
	"github.com/naradctl/naradctl-plane/internal/rpc/rest"
)

// The limits of each class of requests in progress.
const (
	controllerRequestMemory = 64 << 20
	agentRequestMemory      = 128 << 20
	maxCallsInTotal         = 50_000
)

// boundRequests gives clients and daemons separate budgets, so that clients cannot starve heartbeats and moves. Raft
// has its own limits, and its connections stay open.
func boundRequests(routes access.Table, bytes int64, next http.Handler) http.Handler {
	clients := &budget.Budget{Bytes: bytes, Calls: maxCallsInTotal, Timeout: budget.Timeout}
	daemons := &budget.Budget{Bytes: bytes, Calls: maxCallsInTotal, Timeout: budget.Timeout}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		raft, daemon, unary := routes.Classify(r)
		if raft {
			next.ServeHTTP(w, r)
			return
		}
		b := clients
		if daemon {
			b = daemons
		}
		if err := b.Serve(w, r, unary, next); err != nil {
			rest.WriteError(w, r, err)
		}
	})
}
