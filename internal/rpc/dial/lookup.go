package dial

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/naradctl/naradctl-plane/internal/rpc/peercache"
)

const (
	// hedgeAfter is how long the system's resolver may take before each nameserver is also asked directly.
	hedgeAfter = 200 * time.Millisecond
	// lateHedgeAfter replaces hedgeAfter once callers have a previous answer to use. It is the resolver's own default,
	// because a later nameserver may give another address than a first nameserver that is merely slow.
	lateHedgeAfter = 5 * time.Second
	// staleAfter is how long a lookup may take before callers get the previous answer. The shortest deadline of a call
	// between daemons is one second.
	staleAfter = 400 * time.Millisecond
	// resolveTimeout lets the resolver try all nameservers, for its default of 5 s each.
	resolveTimeout = maxNameservers * 5 * time.Second
	// maxNameservers is the limit of resolv.conf.
	maxNameservers = 3
)

// names is process-wide, so that all transports benefit from one slow lookup.
var names peercache.Cache[*name]

// name is the state of the lookups of one host name.
type name struct {
	mu      sync.Mutex
	known   []netip.Addr // the latest answer
	running *lookup
}

// lookup is shared by concurrent callers. ips and err are set before done is closed.
type lookup struct {
	began time.Time
	done  chan struct{}
	ips   []netip.Addr
	err   error
}

// Lookup returns the IP addresses of a host, without waiting for a dead nameserver. Every call resolves the name, so a
// changed address takes effect immediately. Only while the nameservers are slow or failing does Lookup return the
// previous answer.
func Lookup(ctx context.Context, host string) ([]netip.Addr, error) {
	if ip, err := netip.ParseAddr(host); err == nil {
		return []netip.Addr{ip.Unmap()}, nil
	}
	return names.Get(host, func(string) *name { return new(name) }).resolve(ctx, net.DefaultResolver, host)
}

func (n *name) resolve(ctx context.Context, system *net.Resolver, host string) ([]netip.Addr, error) {
	n.mu.Lock()
	if n.running == nil {
		n.running = &lookup{began: time.Now(), done: make(chan struct{})}
		patience := hedgeAfter
		if n.known != nil {
			patience = lateHedgeAfter
		}
		// The lookup outlives its caller by at most resolveTimeout. Callers whose deadlines are shorter than every
		// lookup would otherwise never get an answer.
		go n.run(n.running, system, host, patience)
	}
	l, known := n.running, n.known
	n.mu.Unlock()
	var slow <-chan time.Time
	if known != nil {
		slow = time.After(staleAfter - time.Since(l.began))
	}
	select {
	case <-l.done:
		return slices.Clone(l.ips), l.err
	case <-slow:
		return slices.Clone(known), nil
	case <-ctx.Done():
		err := ctx.Err()
		return nil, &net.DNSError{
			UnwrapErr: err, Err: err.Error(), Name: host, IsTimeout: errors.Is(err, context.DeadlineExceeded),
		}
	}
}

func (n *name) run(l *lookup, system *net.Resolver, host string, patience time.Duration) {
	defer close(l.done)
	l.ips, l.err = hedgedLookup(system, host, patience)
	for i, ip := range l.ips {
		l.ips[i] = ip.Unmap()
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.running = nil
	if dns, ok := errors.AsType[*net.DNSError](l.err); l.err == nil || ok && dns.IsNotFound {
		n.known = l.ips
	} else if n.known != nil {
		l.ips, l.err = n.known, nil
	}
}

// hedgedLookup asks the system's resolver, and after patience also each nameserver separately. Only the system's
// resolver can fail the lookup, because a later nameserver may be a public one that lacks the private names.
func hedgedLookup(system *net.Resolver, host string, patience time.Duration) ([]netip.Addr, error) {
	var asking sync.WaitGroup
	defer asking.Wait()
	ctx, cancel := context.WithTimeout(context.Background(), resolveTimeout)
	defer cancel()
	type answer struct {
		ips []netip.Addr
		err error
	}
	answers := make(chan answer, 1+maxNameservers)
	ask := func(r *net.Resolver) {
		if ips, err := r.LookupNetIP(ctx, "ip", host); err == nil || r == system {
			answers <- answer{ips, err}
		}
	}
	asking.Go(func() { ask(system) })
	select {
	case a := <-answers:
		return a.ips, a.err
	case <-time.After(patience):
	}
	for _, r := range perNameserver(system) {
		asking.Go(func() { ask(r) })
	}
	a := <-answers
	return a.ips, a.err
}

var errSkipped = errors.New("another resolver asks this nameserver")

// perNameserver returns resolvers that each use a different nameserver. Package net does not expose the list of
// nameservers, so the resolvers number the addresses that they are asked to dial, and each refuses all except one.
func perNameserver(system *net.Resolver) (resolvers [maxNameservers]*net.Resolver) {
	connect := system.Dial
	if connect == nil {
		connect = new(net.Dialer).DialContext
	}
	var mu sync.Mutex
	var seen []string
	number := func(server string) int {
		mu.Lock()
		defer mu.Unlock()
		if !slices.Contains(seen, server) {
			seen = append(seen, server)
		}
		return slices.Index(seen, server)
	}
	for i := range resolvers {
		resolvers[i] = &net.Resolver{PreferGo: true}
		resolvers[i].Dial = func(ctx context.Context, network, server string) (net.Conn, error) {
			if number(server) != i {
				return nil, errSkipped
			}
			return connect(ctx, network, server)
		}
	}
	return resolvers
}
