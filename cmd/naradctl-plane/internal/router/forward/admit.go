package forward

import (
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/naradctl/naradctl-plane/internal/host/interfaces"
)

// ownAddressesTTL keeps a flood of refused connections from listing the interfaces for each one.
const ownAddressesTTL = time.Second

// admits reports whether a client may use the proxy, given both addresses of its connection.
func (p *Proxy) admits(from, to netip.Addr) bool {
	if len(p.limits.Allow) == 0 || p.limits.Allow.Contains(from) {
		return true
	}
	return from.IsValid() && (from.IsLoopback() || from == to || p.own.contains(from))
}

// ownAddresses caches the addresses of this host.
type ownAddresses struct {
	mu     sync.Mutex
	list   []netip.Prefix
	readAt time.Time
}

// contains reports whether ip belongs to this host. An address with an IPv6 zone never matches, because a neighbor on
// another link may have the same address.
func (o *ownAddresses) contains(ip netip.Addr) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	if time.Since(o.readAt) >= ownAddressesTTL {
		o.list, _ = interfaces.Addresses() // after an error, the client is refused
		o.readAt = time.Now()
	}
	return slices.ContainsFunc(o.list, func(own netip.Prefix) bool { return own.Addr() == ip })
}
