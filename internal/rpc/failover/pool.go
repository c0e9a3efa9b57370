package failover

import (
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

// shunFor is how long an address that did not answer is asked last.
const shunFor = 30 * time.Second

// Pool orders the addresses of a cluster's controllers. Safe for concurrent use.
type Pool struct {
	given []string
	mu    struct {
		sync.Mutex
		addresses []string
		current   string // where watches are, and calls while no leader is known
		leader    string // empty when it is not known, or not by an address of the pool
		shunned   map[string]time.Time
	}
}

// NewPool returns a pool of addresses that are kept whatever Learn says.
func NewPool(addresses []string) *Pool {
	p := &Pool{given: slices.Clone(addresses)}
	p.mu.shunned = map[string]time.Time{}
	if len(addresses) > 0 {
		// Those who start together spread over the controllers.
		p.mu.current = addresses[rand.IntN(len(addresses))]
	}
	p.Learn(nil)
	return p
}

// Learn replaces what the cluster said of its controllers' addresses. They are asked besides those that were given, so
// that controllers are followed when all of them are replaced, one by one.
func (p *Pool) Learn(addresses []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.addresses = nil
	for _, a := range slices.Concat(p.given, addresses) {
		if !slices.Contains(p.mu.addresses, a) {
			p.mu.addresses = append(p.mu.addresses, a)
		}
	}
}

// ForCalls lists all addresses: the leader first, since it answers without asking another one, then as ForWatches.
func (p *Pool) ForCalls() []string { return p.order(true) }

// ForWatches lists all addresses: first where this pool is at, so that those who watch stay spread over the
// controllers.
func (p *Pool) ForWatches() []string { return p.order(false) }

func (p *Pool) order(leader bool) []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	rank := func(a string) int {
		switch {
		case now.Before(p.mu.shunned[a]):
			return 2
		case leader && a == p.mu.leader:
			return 0
		}
		return 1
	}
	out := slices.Concat(p.mu.addresses[p.at():], p.mu.addresses[:p.at()])
	slices.SortStableFunc(out, func(a, b string) int { return rank(a) - rank(b) })
	return out
}

// Answered notes who answered, and whom it named as the leader; empty when it named nobody.
func (p *Pool) Answered(address, leader string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.mu.shunned, address)
	// Who reaches the leader through others alone must not try it in vain before each call.
	if leader != "" && !time.Now().Before(p.mu.shunned[leader]) {
		p.mu.leader = leader
	}
}

// Passed turns away from an address whose answer another one may not repeat.
func (p *Pool) Passed(address string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.leave(address)
}

// Silent turns away from an address that did not answer.
func (p *Pool) Silent(address string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.leave(address)
	p.mu.shunned[address] = time.Now().Add(shunFor)
}

func (p *Pool) leave(address string) {
	if p.mu.leader == address {
		p.mu.leader = ""
	}
	if i := slices.Index(p.mu.addresses, address); i == p.at() {
		p.mu.current = p.mu.addresses[(i+1)%len(p.mu.addresses)]
	}
}

// at is the place of the current address. It may have been replaced.
func (p *Pool) at() int { return max(0, slices.Index(p.mu.addresses, p.mu.current)) }
