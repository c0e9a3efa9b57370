package daemon

import (
	"context"
	"encoding/json"
	"net/http"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/dial"
	"github.com/naradctl/naradctl-plane/internal/rpc/mtls"
)

// processHeader carries an agent's cluster.Process, as JSON, in its answer to /healthz.
const processHeader = "Naradplane-Process"

// withProcess adds processHeader to the answers to /healthz, which an agent gives even before it has registered.
func withProcess(process func() cluster.Process, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/healthz" {
			if text, err := json.Marshal(process()); err == nil {
				w.Header().Set(processHeader, string(text))
			}
		}
		next.ServeHTTP(w, r)
	})
}

// processAt returns a function that asks which process answers at an address, and returns zero if none does. Each call
// makes a new connection, because the address may have passed to another host.
func processAt(creds *mtls.Credentials) func(context.Context, string) cluster.Process {
	transport := dial.HTTP1(creds.Client(), 2*time.Second, 0)
	transport.DisableKeepAlives = true
	return func(ctx context.Context, address string) cluster.Process {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, creds.Scheme()+"://"+address+"/healthz", nil)
		if err != nil {
			return cluster.Process{}
		}
		resp, err := transport.RoundTrip(req)
		if err != nil {
			return cluster.Process{}
		}
		_ = resp.Body.Close() // only the header matters
		var p cluster.Process
		if json.Unmarshal([]byte(resp.Header.Get(processHeader)), &p) != nil {
			return cluster.Process{}
		}
		return p
	}
}
