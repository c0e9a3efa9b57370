package sim

import "time"

// host identifies a network endpoint.
type host string

type link struct{ from, to host }

// network delivers messages, which are closures, with delay, loss, duplication and reordering. Cut links drop
// everything.
type network struct {
	w   *World
	cut map[link]bool
	// limits holds the size from which a link drops messages, until heal. Only raft messages and requests between nodes
	// have a size. All other messages count as empty.
	limits map[link]int
	// blockedUntil is when each raft stream that has lost a large message is replaced.
	blockedUntil map[link]time.Duration
	// loss and dup are probabilities in thousandths.
	loss, dup int
	slow      time.Duration
}

func newNetwork(w *World) *network {
	return &network{
		w: w, cut: map[link]bool{}, loss: w.rng.IntN(40), dup: w.rng.IntN(30),
		slow:   w.between(2*time.Millisecond, 30*time.Millisecond),
		limits: map[link]int{}, blockedUntil: map[link]time.Duration{},
	}
}

// send delivers fn once, twice or never.
func (n *network) send(from, to host, fn func()) {
	if from == to {
		n.w.after(0, fn)
		return
	}
	if n.w.permille(n.loss) {
		return
	}
	n.deliver(from, to, fn)
	if n.w.permille(n.dup) {
		n.deliver(from, to, fn)
	}
}

// deliver is send without random loss or duplication.
func (n *network) deliver(from, to host, fn func()) {
	d := n.w.between(time.Millisecond/2, n.slow)
	if n.w.permille(10) {
		d += n.w.between(0, 4*time.Second) // long enough to arrive after the sender has timed out
	}
	n.w.after(d, func() {
		// A cut also drops messages that are in flight.
		if !n.cut[link{from, to}] && !n.drops(from, to, 0) {
			fn()
		}
	})
}

// split cuts links between two hosts, one way or both.
func (n *network) split(a, b host, oneWay bool) {
	n.cut[link{a, b}] = true
	if !oneWay {
		n.cut[link{b, a}] = true
	}
}

// reconnect restores the links between two hosts.
func (n *network) reconnect(a, b host) {
	delete(n.cut, link{a, b})
	delete(n.cut, link{b, a})
}

func (n *network) heal() {
	clear(n.cut)
	clear(n.limits)
}

// drops reports whether a message reaches the size limit of its link.
func (n *network) drops(from, to host, size int) bool {
	limit, limited := n.limits[link{from, to}]
	return limited && size >= limit
}

// streamTimeout is how long a sender takes to replace a stream that delivers nothing.
const streamTimeout = 5 * time.Second

// streamDrops is drops for an ordered stream, in which a dropped message also blocks the small messages behind it.
func (n *network) streamDrops(from, to host, size int) bool {
	stream := link{from, to}
	if n.w.now >= n.blockedUntil[stream] && n.drops(from, to, size) {
		n.blockedUntil[stream] = n.w.now + streamTimeout
	}
	return n.w.now < n.blockedUntil[stream]
}

// call sends a request, which runs handle at the receiver, and waits for the reply. ok is false on a timeout.
func call[T any](p *proc, from, to host, timeout time.Duration, handle func(reply func(T))) (none T, ok bool) {
	n := p.w.net
	if p.interrupted {
		return none, false
	}
	return await(p, timeout, func(done func(T)) {
		n.send(from, to, func() {
			handle(func(v T) { n.send(to, from, func() { done(v) }) })
		})
	})
}
