package consensustest

import (
	"context"
	"errors"
	"net"
	"sync"
)

// Network connects the hosts of a test, which have names or addresses. Safe for concurrent use.
type Network struct {
	mu        sync.Mutex
	cut, deaf map[string]bool
	links     map[*link]bool
	dials     map[string]int
}

// NewNetwork returns a network without faults.
func NewNetwork() *Network {
	return &Network{cut: map[string]bool{}, deaf: map[string]bool{}, links: map[*link]bool{}, dials: map[string]int{}}
}

// link is one connection.
type link struct {
	net.Conn
	n        *Network
	from, to string
}

// Dial connects from one host to another.
func (n *Network) Dial(ctx context.Context, from, to string) (net.Conn, error) {
	c, err := new(net.Dialer).DialContext(ctx, "tcp", to)
	if err != nil {
		return nil, err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.cut[from] || n.cut[to] {
		return nil, errors.Join(errors.New("the network is cut"), c.Close())
	}
	l := &link{c, n, from, to}
	n.links[l] = true
	n.dials[to]++
	return l, nil
}

// Cut isolates a host and closes its connections, or reconnects it.
func (n *Network) Cut(host string, cut bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.cut[host] = cut
	for l := range n.links {
		if cut && (l.from == host || l.to == host) {
			_ = l.Conn.Close()
			delete(n.links, l)
		}
	}
}

// IsCut reports whether a host is cut off.
func (n *Network) IsCut(host string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.cut[host]
}

// Deafen starts or stops silently dropping all traffic to and from a host.
func (n *Network) Deafen(host string, deaf bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.deaf[host] = deaf
}

// Dialled is how often a host was dialled.
func (n *Network) Dialled(host string) int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.dials[host]
}

func (l *link) lost() bool {
	l.n.mu.Lock()
	defer l.n.mu.Unlock()
	return l.n.deaf[l.from] || l.n.deaf[l.to]
}

func (l *link) Write(b []byte) (int, error) {
	if l.lost() {
		return len(b), nil
	}
	return l.Conn.Write(b)
}

func (l *link) Read(b []byte) (int, error) {
	for {
		n, err := l.Conn.Read(b)
		if err != nil || !l.lost() {
			return n, err
		}
	}
}

func (l *link) Close() error {
	l.n.mu.Lock()
	delete(l.n.links, l)
	l.n.mu.Unlock()
	return l.Conn.Close()
}
