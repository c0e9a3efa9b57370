package failover

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// resurveyAfter is how long the refusals of one cluster's daemons cause no further survey.
const resurveyAfter = time.Second

// Learner is like Bound, but for a client, which has no stored cluster ID. It learns the ID from the configured
// controllers. When a majority of them belongs to another cluster, the cluster has been rebuilt at the same addresses,
// and the Learner follows. It is safe for concurrent use.
type Learner struct {
	next        http.RoundTripper
	controllers []string
	unbound     *Conns // for surveys, which name no cluster
	cluster     atomic.Pointer[string]
	first       sync.Once

	// mu serializes the surveys that follow a refusal, and describes the last one.
	mu struct {
		sync.Mutex
		stray string
		ended time.Time
	}
}

// NewLearner returns a transport that sends requests through next. It names no cluster until a controller is called.
func NewLearner(next http.RoundTripper, tls bool, controllers []string) *Learner {
	return &Learner{next: next, controllers: slices.Clone(controllers), unbound: NewConns(next, tls)}
}

// Cluster returns the value of ClusterHeader, or "" while it is unknown.
func (l *Learner) Cluster() string {
	if cluster := l.cluster.Load(); cluster != nil {
		return *cluster
	}
	return ""
}

// CloseIdleConnections implements the optional method of an http.Client's transport.
func (l *Learner) CloseIdleConnections() { l.unbound.CloseIdle() }

// RoundTrip implements http.RoundTripper.
func (l *Learner) RoundTrip(req *http.Request) (*http.Response, error) {
	toController := slices.Contains(l.controllers, req.URL.Host)
	if toController && len(l.controllers) > 2 {
		// The first controller to be called may be a stray. It takes two others to outvote it.
		l.first.Do(func() { l.followMajority(req.Context()) })
	}
	res, err := sendWithin(l.Cluster(), l.next, req)
	if stray, ok := errors.AsType[*StrayError](err); ok && l.relearn(req.Context(), stray.Cluster) {
		if again, ok := rewind(req); ok {
			return sendWithin(l.Cluster(), l.next, again)
		}
	}
	if err == nil && toController {
		if cluster := res.Header.Get(ClusterHeader); cluster != "" {
			l.cluster.CompareAndSwap(nil, &cluster)
		}
	}
	return res, err
}

// relearn reports whether the cluster that has refused a request is now that of the controllers.
func (l *Learner) relearn(ctx context.Context, stray string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !Related(l.Cluster(), stray) && (stray != l.mu.stray || time.Since(l.mu.ended) >= resurveyAfter) {
		l.followMajority(ctx)
		l.mu.stray, l.mu.ended = stray, time.Now()
	}
	return Related(l.Cluster(), stray)
}

// followMajority adopts the cluster of most controllers. A controller that does not answer counts against a change,
// because a stray may be the only one that answers during an outage.
func (l *Learner) followMajority(ctx context.Context) {
	// The request's context may carry an httptrace.ClientTrace, which must not see the survey's connections.
	plain, cancel := context.WithCancel(context.Background())
	defer cancel()
	defer context.AfterFunc(ctx, cancel)()
	groups := l.unbound.survey(plain, l.controllers, 0)
	if len(groups) > 0 && 2*len(groups[0]) > len(l.controllers) {
		l.cluster.Store(&groups[0][0].cluster)
	}
}

// rewind returns a copy of a sent request that can be sent again, or false if its body cannot be read twice.
func rewind(req *http.Request) (*http.Request, bool) {
	if req.GetBody == nil {
		return req, req.Body == nil
	}
	body, err := req.GetBody()
	req = req.Clone(req.Context())
	req.Body = body
	return req, err == nil
}
