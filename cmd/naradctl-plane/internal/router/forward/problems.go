package forward

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"
)

// problemTTL is how long Problem reports a failure that has not recurred.
const problemTTL = time.Minute

type failure struct {
	err error
	at  time.Time
}

func (p *Proxy) noteFull() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.fullAt = time.Now()
}

func (p *Proxy) noteDial(r *route, backend string, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if err == nil {
		delete(p.failed, backend)
	} else if r == p.route {
		p.failed[backend] = failure{err, time.Now()}
	}
}

// Problem returns why admitted clients are not served, or recently were not.
func (p *Proxy) Problem() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	var problems []error
	if len(p.slots) == cap(p.slots) {
		problems = append(problems, fmt.Errorf("the proxy is full, and refuses connections beyond its limit of %d: "+
			"raise --max-connections", cap(p.slots)))
	} else if time.Since(p.fullAt) < problemTTL {
		problems = append(problems, fmt.Errorf("the proxy has refused connections at its limit of %d in the last "+
			"minute: raise --max-connections", cap(p.slots)))
	}
	for _, backend := range slices.Sorted(maps.Keys(p.failed)) {
		if f := p.failed[backend]; time.Since(f.at) < problemTTL {
			problems = append(problems, fmt.Errorf("the proxy cannot reach %s: %w", backend, f.err))
		}
	}
	return errors.Join(problems...)
}
