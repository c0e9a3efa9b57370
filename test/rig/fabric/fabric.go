// Package fabric is a test network. Its links can be cut in one or both directions, be throttled, and lose, duplicate,
// delay and reorder packets.
//
// There are two implementations. Namespaces gives each host a kernel network namespace and forwards its packets through
// this process, so TCP reacts to faults as it really does. Proxies needs no privileges: hosts are loopback addresses,
// and connections pass through a TCP proxy that identifies the dialing host by its socket. A proxy cannot lose or
// reorder data, so it models a lost packet as a retransmission delay.
//
// Link is a separate fast path with only a delay, for benchmarks, and LAN one with a rate for each host. The
// package does not depend on the product.
package fabric

import (
	"math/rand/v2"
	"os/exec"
	"sync"
	"time"
)

// Rule describes the faults of one direction of a link. The zero value is a healthy link.
type Rule struct {
	// Cut silently drops everything.
	Cut bool
	// Loss and Duplicate are shares of packets, 0 to 1.
	Loss, Duplicate float64
	// Delay is added to each packet, and up to Jitter more, which reorders them.
	Delay, Jitter time.Duration
	// DropNew drops attempts to open a TCP connection, as a stateful firewall does. Only Namespaces supports it.
	DropNew bool
	// DropLarge silently drops packets above largePacket bytes, as a wrong MTU does. Only Namespaces supports it.
	DropLarge bool
}

const largePacket = 1400

// filters reports whether the rule drops an IPv4 packet because of the packet's size or flags.
func (r Rule) filters(packet []byte) bool {
	const protocolOffset, tcp, flagsOffset, syn, ack = 9, 6, 13, 0x02, 0x10
	flags := int(packet[0]&0x0f)*4 + flagsOffset
	opens := packet[protocolOffset] == tcp && flags < len(packet) && packet[flags]&(syn|ack) == syn
	return r.DropNew && opens || r.DropLarge && len(packet) > largePacket
}

// Place holds a daemon's listen address, its advertised address, and the function that starts it on its host.
type Place struct {
	Listen, Advertise string
	Start             func(*exec.Cmd) error
}

// Network connects hosts. Safe for concurrent use.
type Network interface {
	// Kind is "namespaces" or "proxies".
	Kind() string
	// Add creates a host, or returns another place on an existing one.
	Add(host string) (Place, error)
	// Set sets the rule for traffic in one direction. Either host may be Any.
	Set(from, to string, r Rule)
	// Rate limits a host's outbound traffic, in bytes per second. Zero removes the limit.
	Rate(host string, bytesPerSecond int)
	// Heal removes all rules and rate limits.
	Heal()
	// Close removes the hosts. Their processes must have ended.
	Close() error
}

const (
	// Any matches every host.
	Any = "*"
	// Clients is the host of the process that made the network.
	Clients = "clients"
)

// rules holds the rules of the faulty links.
type rules struct {
	mu    sync.Mutex
	links map[[2]string]Rule
	rng   *rand.Rand
}

func newRules(seed uint64) *rules {
	return &rules{links: map[[2]string]Rule{}, rng: rand.New(rand.NewPCG(seed, 1))}
}

func (r *rules) set(from, to string, rule Rule) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if rule == (Rule{}) {
		delete(r.links, [2]string{from, to})
		return
	}
	r.links[[2]string{from, to}] = rule
}

func (r *rules) clear() {
	r.mu.Lock()
	defer r.mu.Unlock()
	clear(r.links)
}

// between combines all rules that match a link.
func (r *rules) between(from, to string) Rule {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.links) == 0 || from == to {
		return Rule{}
	}
	var sum Rule
	for _, k := range [][2]string{{from, to}, {from, Any}, {Any, to}, {Any, Any}} {
		one := r.links[k]
		sum.Cut = sum.Cut || one.Cut || one.Loss >= 1
		sum.DropNew, sum.DropLarge = sum.DropNew || one.DropNew, sum.DropLarge || one.DropLarge
		sum.Loss, sum.Duplicate = max(sum.Loss, one.Loss), max(sum.Duplicate, one.Duplicate)
		sum.Delay, sum.Jitter = max(sum.Delay, one.Delay), max(sum.Jitter, one.Jitter)
	}
	return sum
}

// deliveries returns the delay of each delivered copy of a packet. It is empty if the packet is lost.
func (r *rules) deliveries(from, to string) []time.Duration {
	rule := r.between(from, to)
	if rule == (Rule{}) {
		return now
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if rule.Cut || r.rng.Float64() < rule.Loss {
		return nil
	}
	copies := 1
	if r.rng.Float64() < rule.Duplicate {
		copies = 2
	}
	out := make([]time.Duration, copies)
	for i := range out {
		out[i] = rule.Delay
		if rule.Jitter > 0 {
			out[i] += time.Duration(r.rng.Int64N(int64(rule.Jitter)))
		}
	}
	return out
}

var now = []time.Duration{0}
