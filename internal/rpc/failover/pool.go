package failover

import (
	"math/rand/v2"
	"slices"
	"sync"
	"time"
)

// shunFor is how long an unresponsive address is tried last.
const shunFor = 30 * time.Second

// rotateAfter is how long calls may fail before single attempts go to every address in turn. An election is shorter.
const rotateAfter = 3 * time.Second

// Pool orders the addresses of a cluster's controllers. Safe for concurrent use.
type Pool struct {
	given []string
	mu    struct {
		sync.Mutex
		addresses []string
		current   string // first choice for watches, and for calls while the leader is unknown
		leader    string // empty if unknown
		shunned   map[string]time.Time
		// failed lists the addresses that have failed since the last answer, the most recent one last.
		failed       []string
		failingSince time.Time
	}
}

// NewPool returns a pool of the given addresses. Learn never removes them.
func NewPool(addresses []string) *Pool {
	p := &Pool{given: slices.Clone(addresses)}
	p.mu.shunned = map[string]time.Time{}
	if len(addresses) > 0 {
		// Start at a random address, to spread clients over the controllers.
		p.mu.current = addresses[rand.IntN(len(addresses))]
	}
	p.Learn(nil)
	return p
}

// Learn replaces the addresses learned from the cluster. The configured addresses stay in the pool, but would not
// suffice once all controllers have been replaced.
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

// ForCalls returns all addresses like ForWatches, but with the leader first, to save a forwarding hop.
func (p *Pool) ForCalls() []string { return p.order(true) }

// ForOneAttempt returns the address for a caller that retries by itself. That is the first of ForCalls, until calls
// have failed for rotateAfter. A controller that refuses promptly would otherwise hide the healthy controllers that
// have each timed out once.
func (p *Pool) ForOneAttempt() []string {
	out := p.ForCalls()
	p.mu.Lock()
	defer p.mu.Unlock()
	if failed := p.mu.failed; len(failed) > 0 && time.Since(p.mu.failingSince) >= rotateAfter {
		slices.SortStableFunc(out, func(a, b string) int { return slices.Index(failed, a) - slices.Index(failed, b) })
	}
	return out[:1]
}

// ForWatches returns all addresses, starting with the current one so that watches stay spread over the controllers.
// Unresponsive addresses come last.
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

// Answered records a response from address, and the leader that it named, if any.
func (p *Pool) Answered(address, leader string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.mu.shunned, address)
	if len(p.mu.failed) > 0 && address != p.mu.leader {
		p.mu.current = address // stay with the address that has ended the failures
	}
	p.mu.failed = nil
	// Ignore a leader that is reachable only through other controllers, or every call would first time out on it.
	if leader != "" && !time.Now().Before(p.mu.shunned[leader]) {
		p.mu.leader = leader
	}
}

// Passed moves on from an address that returned a retryable refusal.
func (p *Pool) Passed(address string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.leave(address)
}

// Silent moves on from an address that did not respond, and tries it last for shunFor.
func (p *Pool) Silent(address string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.leave(address)
	p.mu.shunned[address] = time.Now().Add(shunFor)
}

// shuns reports whether address has recently failed to respond.
func (p *Pool) shuns(address string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return time.Now().Before(p.mu.shunned[address])
}

func (p *Pool) leave(address string) {
	if len(p.mu.failed) == 0 {
		p.mu.failingSince = time.Now()
	}
	p.mu.failed = append(slices.DeleteFunc(p.mu.failed, func(a string) bool { return a == address }), address)
	if p.mu.leader == address {
		p.mu.leader = ""
	}
	if i := slices.Index(p.mu.addresses, address); i == p.at() {
		p.mu.current = p.mu.addresses[(i+1)%len(p.mu.addresses)]
	}
}

// at returns the index of the current address, or zero if Learn has removed it.
func (p *Pool) at() int { return max(0, slices.Index(p.mu.addresses, p.mu.current)) }
