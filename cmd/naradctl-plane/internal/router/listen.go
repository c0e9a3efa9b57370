package router

import (
	"cmp"
	"fmt"
	"io"
	"net"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/naradctl/naradctl-plane/cmd/naradctl-plane/internal/router/forward"
	"github.com/naradctl/naradctl-plane/internal/listen"
)

// DefaultMaxConnections is the default limit of the built-in proxy's connections.
const DefaultMaxConnections = 4096

// spareDescriptors is the number of file descriptors that the process needs in addition to two per connection.
const spareDescriptors = 64

// Listener is one address of the built-in proxy.
type Listener struct {
	// Address is HOST:PORT, and Port its port.
	Address string
	Port    int
	// To is the service's port, or zero until one is chosen.
	To int
}

// ParseListener parses [HOST]:PORT[=SERVICE_PORT].
func ParseListener(text string) (l Listener, err error) {
	address, to, explicit := strings.Cut(text, "=")
	_, port, err := net.SplitHostPort(address)
	l.Address, l.Port, l.To = address, parsePort(port), parsePort(to)
	if err != nil || l.Port == 0 || explicit && l.To == 0 {
		return Listener{}, fmt.Errorf("%q is not HOST:PORT or HOST:PORT=SERVICE_PORT, such as 127.0.0.1:5432", text)
	}
	return l, nil
}

// parsePort returns zero for anything but a port.
func parsePort(text string) int {
	port, err := strconv.ParseUint(text, 10, 16)
	if err != nil {
		return 0
	}
	return int(port)
}

// backend returns where the listener's connections go, given the service's endpoint and all its addresses.
//
// Without an explicit target port, the listener forwards to the service's port with the listener's own number, or else
// to the endpoint. A match is permanent: if the service closes the port, clients must not reach a different port.
func (l *Listener) backend(endpoint Route, addresses []string) string {
	find := func(port int) int {
		return slices.IndexFunc(addresses, func(a string) bool { return strings.HasSuffix(a, ":"+strconv.Itoa(port)) })
	}
	if l.To == 0 && len(addresses) > 1 && find(l.Port) >= 0 {
		l.To = l.Port
	}
	switch i := find(l.To); {
	case l.To == 0:
		return endpoint.Endpoint()
	case i >= 0:
		return addresses[i]
	}
	return net.JoinHostPort(endpoint.ServiceHost, strconv.Itoa(l.To))
}

// Listen configures the built-in proxy, which forwards to one partition of the router's only topic.
type Listen struct {
	Index          uint32
	Listeners      []Listener
	MaxConnections int
	// Allow is as in forward.Limits.
	Allow listen.Networks
	// Keep is nil except for the proxy of --keep-address.
	Keep *Keep
}

// explicitPort returns the first service port that the operator has named in --listen, or zero. It returns zero for
// --keep-address, whose service always reports an endpoint. l may be nil.
func (l *Listen) explicitPort() (port int) {
	if l != nil && l.Keep == nil {
		for _, listener := range l.Listeners {
			port = cmp.Or(port, listener.To)
		}
	}
	return port
}

// needsEndpoint reports whether a listener depends on the ports that the owner reports.
func (l *Listen) needsEndpoint() bool {
	return slices.ContainsFunc(l.Listeners, func(listener Listener) bool { return listener.To == 0 })
}

// forwarder runs the built-in proxy for a Router.
type forwarder struct {
	Listen
	wait  time.Duration
	log   io.Writer
	proxy *forward.Proxy
	// backends holds the last known backend of each listener.
	backends         []string
	clients, refused *forward.Clients
}

func newForwarder(l Listen, wait time.Duration, log io.Writer) *forwarder {
	f := &forwarder{Listen: l, wait: wait, log: log}
	f.Listeners = slices.Clone(l.Listeners)
	var files syscall.Rlimit
	err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files)
	if err == nil && files.Cur/2 < uint64(l.MaxConnections)+spareDescriptors {
		f.MaxConnections = max(int(files.Cur/2)-spareDescriptors, 1)
		logf(log, "the limit of %d open files allows only %d connections: raise it with ulimit -n or LimitNOFILE",
			files.Cur, f.MaxConnections)
	}
	return f
}

// open binds the addresses.
func (f *forwarder) open() (err error) {
	var addresses []string
	for _, l := range f.Listeners {
		addresses = append(addresses, l.Address)
	}
	limits := forward.Limits{
		Connections: f.MaxConnections, Wait: f.wait, Clients: f.clients, Allow: f.Allow, Refused: f.refused,
	}
	f.proxy, err = forward.Listen(addresses, limits, func(format string, args ...any) { logf(f.log, format, args...) })
	return err
}

func (f *forwarder) close() {
	if f.proxy != nil {
		f.proxy.Close()
		f.proxy = nil
	}
}

// find returns the forwarded partition, or nil if its topic is gone.
func (f *forwarder) find(r *Router) *service {
	for _, s := range r.services {
		if s.owner.Index == f.Index {
			return s
		}
	}
	return nil
}

// follow points the proxy at a service, which may be nil.
func (f *forwarder) follow(s *service, now time.Time) {
	f.backends = nil
	if s != nil && s.route.Port != 0 {
		f.backends = f.backendsOf(s)
	}
	f.route(s, now)
}

// backendsOf returns the backend of each listener, which is empty if its port is unknown.
func (f *forwarder) backendsOf(s *service) []string {
	backends := make([]string, len(f.Listeners))
	for i := range f.Listeners {
		if l := &f.Listeners[i]; l.To != 0 || s.assumedPort == 0 || s.route.Service != "" {
			backends[i] = l.backend(s.route, strings.Fields(s.addresses))
		}
	}
	return backends
}

// route passes the backends to the proxy, or makes new connections wait while s is down for a move. That pause lasts at
// most f.wait, because the watch may have been cut off during a move that has since been canceled.
func (f *forwarder) route(s *service, now time.Time) {
	if s != nil && s.downWithin(f.wait, now) {
		f.proxy.Route(nil)
		return
	}
	f.proxy.Route(f.backends)
}

// notes describes where connections go.
func (f *forwarder) notes(s *service) (notes []string) {
	if s == nil && f.Keep == nil {
		return []string{"the partition no longer exists, so new connections fail"}
	}
	for i, backend := range f.backends {
		if backend != "" {
			notes = append(notes, fmt.Sprintf("forwarding %s to %s", f.Listeners[i].Address, backend))
		}
	}
	return notes
}
