package failover

import (
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
)

// ClusterHeader lists cluster IDs, separated by commas: the sender's cluster, followed by the predecessors from before
// each restore. A daemon answers a request of an unrelated cluster with status 421, and sends its own list in every
// response. A request without the header is accepted.
const ClusterHeader = "Naradplane-Cluster"

// Related reports whether two values of ClusterHeader have an ID in common.
func Related(a, b string) bool {
	others := strings.Split(b, ",")
	return slices.ContainsFunc(strings.Split(a, ","), func(id string) bool {
		return id != "" && slices.Contains(others, id)
	})
}

// StrayError means that a daemon of another cluster answers at an address. That happens when the address is reused, or
// when a controller starts without its disk and founds a new cluster.
type StrayError struct{ Cluster string }

func (e *StrayError) Error() string {
	return fmt.Sprintf("the daemon there belongs to another cluster (%s)", e.Cluster)
}

// StrayOf returns a *StrayError if res is the refusal of a daemon of another cluster, and otherwise nil.
func StrayOf(res *http.Response) error {
	id, _, _ := strings.Cut(res.Header.Get(ClusterHeader), ",")
	if res.StatusCode != http.StatusMisdirectedRequest || id == "" {
		return nil
	}
	return &StrayError{id}
}

// Bound is a transport to the daemons of one cluster. To its callers, a stray daemon is an address that cannot be
// dialled. It is safe for concurrent use.
type Bound struct {
	*http.Transport
	// Cluster returns the value of ClusterHeader. While it is empty, any cluster is accepted.
	Cluster func() string

	mu     sync.Mutex
	strays map[string]bool
}

// RoundTrip implements http.RoundTripper.
func (b *Bound) RoundTrip(req *http.Request) (*http.Response, error) {
	res, err := sendWithin(b.Cluster(), b.Transport, req)
	b.mu.Lock()
	defer b.mu.Unlock()
	if _, stray := errors.AsType[*StrayError](err); !stray {
		delete(b.strays, req.URL.Host)
		return res, err
	}
	if b.strays == nil {
		b.strays = map[string]bool{}
	}
	b.strays[req.URL.Host] = true
	return nil, err
}

// sendWithin sends a request that names a cluster, unless cluster is empty. It returns the refusal of another cluster's
// daemon as a dial error, which tells the caller that the request had no effect.
func sendWithin(cluster string, by http.RoundTripper, req *http.Request) (*http.Response, error) {
	if cluster != "" {
		req = req.Clone(req.Context())
		req.Header.Set(ClusterHeader, cluster)
	}
	res, err := by.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	if stray := StrayOf(res); stray != nil {
		_ = res.Body.Close() // nothing was read
		return nil, &net.OpError{Op: "dial", Net: "tcp", Err: stray}
	}
	return res, nil
}

// Strays returns the addresses whose last answer came from another cluster, sorted.
func (b *Bound) Strays() []string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Sorted(maps.Keys(b.strays))
}

// OwnClusterOnly refuses the requests that name another cluster, and passes each of them to refused. own returns the
// daemon's ClusterHeader, or "" while the daemon belongs to no cluster.
func OwnClusterOnly(own func() string, refused func(*http.Request), next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		asked, cluster := r.Header.Get(ClusterHeader), own()
		w.Header().Set(ClusterHeader, cluster)
		switch {
		case asked != "" && cluster != "" && !Related(asked, cluster):
			refused(r)
			http.Error(w, "this daemon belongs to another cluster", http.StatusMisdirectedRequest)
		case asked != "" && cluster == "" && r.Header.Get("Upgrade") != "":
			// An upgraded connection is not checked again, and would outlast the daemon's joining another cluster.
			http.Error(w, "this daemon has not joined a cluster yet", http.StatusServiceUnavailable)
		default:
			next.ServeHTTP(w, r)
		}
	})
}
