package nodeagent

import (
	"sync"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/extension"
)

// ingressGrace is how long an admitted request is assumed to take, if the data plane does not count its requests.
const ingressGrace = time.Second

// produceRefusal tracks for how long a drained node has refused produce requests, and whether that is durable. It does
// no I/O and reads no clock. The zero value accepts requests, and it is safe for concurrent use.
type produceRefusal struct {
	mu       sync.Mutex
	since    time.Time        // zero while the node accepts requests
	drain    cluster.Revision // the drain that caused the refusal
	recorded bool
}

// observe notes whether the node refuses requests now, and reports whether its ingress queue counts as closed.
func (r *produceRefusal) observe(refused bool, drain cluster.Revision, now time.Time) (closed bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case !refused:
		r.since, r.recorded = time.Time{}, false
	case r.since.IsZero() || r.drain != drain:
		r.since, r.drain, r.recorded = now, drain, false
	}
	return refused && (r.recorded || now.Sub(r.since) >= extension.DrainTimeout)
}

// due returns when the refusal began, and whether it has yet to be made durable.
func (r *produceRefusal) due() (since time.Time, due bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.since, !r.recorded && !r.since.IsZero()
}

// markRecorded notes that the refusal that began at since is durable. A later refusal is not.
func (r *produceRefusal) markRecorded(since time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.recorded = r.since.Equal(since)
}
