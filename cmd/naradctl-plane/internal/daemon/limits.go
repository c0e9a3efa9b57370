package daemon

import (
	"net/http"
	"time"

	"github.com/naradctl/naradctl-plane/internal/rpc/access"
	"github.com/naradctl/naradctl-plane/internal/rpc/budget"
	"github.com/naradctl/naradctl-plane/internal/rpc/rest"
)

// The limits of each class of calls in progress.
const (
	// messageMemory bounds the requests, and separately the responses. A message takes several times its size: it is
	// in memory both encoded and decoded, and the garbage collector lets the heap double. See the limits in
	// docs/reference.md.
	messageMemory   = 64 << 20
	maxCallsInTotal = 50_000
	// clientWait and daemonWait bound the wait for a response's memory. Each is below its callers' attempt timeout.
	clientWait = 2 * time.Second
	daemonWait = 500 * time.Millisecond
)

// boundRequests gives clients and daemons separate budgets, so that clients cannot starve heartbeats and moves. Raft
// has its own limits, and its connections stay open.
func boundRequests(routes access.Table, bytes int64, next http.Handler) http.Handler {
	class := func(wait time.Duration) *budget.Budget {
		return &budget.Budget{
			Bytes: bytes, Calls: maxCallsInTotal, Timeout: budget.Timeout, Responses: budget.NewResponses(bytes, wait),
		}
	}
	clients, daemons := class(clientWait), class(daemonWait)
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
