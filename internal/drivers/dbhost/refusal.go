package dbhost

import (
	"sync"
	"time"
)

// refusalGrace is how long a server must refuse clients before that is reported. A burst of connections is no fault.
const refusalGrace = 5 * time.Second

// Refusal tracks why a server that answers the driver would refuse a new, unprivileged client. It is safe for
// concurrent use.
type Refusal struct {
	mu      sync.Mutex
	since   time.Time
	lasting error
}

// Observe records the result of a probe. A nil reason means that a client would be served.
func (r *Refusal) Observe(now time.Time, reason error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case reason == nil:
		r.since, r.lasting = time.Time{}, nil
	case r.since.IsZero():
		r.since = now
	case now.Sub(r.since) >= refusalGrace:
		r.lasting = reason
	}
}

// Lasting returns the latest reason if every probe has found one for the grace period.
func (r *Refusal) Lasting() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.lasting
}
