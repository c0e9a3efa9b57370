// Package listen decides where a service listens after a move, and describes what its clients will see. It is pure:
// its callers read the sockets and the interfaces, and resolve names.
package listen

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
)

// Source is the host that a service leaves. Each list is a name or an IP address, followed by what it resolves to.
type Source struct {
	// Service is where its servers listen by default: the store's host option, or else its advertised host.
	Service []string
	// Advertised is its advertised host, if the host option overrides that.
	Advertised []string
}

// Destination is the host on which a service arrives.
type Destination struct {
	// Service is as in Source, and must not be empty. Chosen means that it comes from the store's host option.
	Service []string
	Chosen  bool
	// Interfaces are its addresses with the lengths of their subnets, primary addresses first.
	Interfaces []netip.Prefix
}

// Map returns the address that replaces one of a service's listening addresses on its new host. The first rule that
// applies decides:
//
//  1. A wildcard stays. So does loopback, a name, or an address that the destination has too, unless it is one of
//     those in from.
//  2. The destination's host option.
//  3. The destination's address in the same subnet.
//  4. The destination's advertised host, for an address in from.
//
// Any other address stays, and the destination cannot bind it. Map returns an error, and the unchanged address, if
// the last two rules would replace a private address with a public one.
func Map(address string, from Source, to Destination) (string, error) {
	ips, known := from.resolve(address)
	foreign := slices.ContainsFunc(ips, func(ip netip.Addr) bool { return ip.IsGlobalUnicast() && !to.has(ip) })
	switch {
	case slices.ContainsFunc(ips, netip.Addr.IsUnspecified), !known && !foreign:
		return address, nil
	case to.Chosen:
		return to.Service[0], nil
	}
	mapped := to.Service
	if neighbor, ok := to.inSubnetOf(ips); ok {
		mapped = []string{neighbor.String()}
	} else if !known {
		return address, nil
	}
	wasPrivate := len(ips) > 0 && !slices.ContainsFunc(ips, isPublic)
	if wasPrivate && slices.ContainsFunc(parse(mapped), isPublic) {
		return address, fmt.Errorf("the server listens on the private address %s, and would listen on the public "+
			"address %s: in the new host's agent.stores, set the store's host option to a private address, or to "+
			"%[2]s if that is intended, and restart its agent", address, mapped[0])
	}
	return mapped[0], nil
}

// resolve returns the known IP addresses of a listening address, and whether it is one of the source's.
func (s Source) resolve(address string) (ips []netip.Addr, known bool) {
	ips = parse([]string{address})
	// Where all nodes advertise loopback, only the host option tells them apart.
	loopback := address == "localhost" || slices.ContainsFunc(ips, netip.Addr.IsLoopback)
	var names []string
	switch {
	case slices.Contains(s.Service, address):
		names = s.Service
	case slices.Contains(s.Advertised, address) && !loopback:
		names = s.Advertised
	}
	if len(ips) == 0 {
		ips = parse(names)
	}
	return ips, names != nil
}

func (d Destination) has(ip netip.Addr) bool {
	return slices.ContainsFunc(d.Interfaces, func(p netip.Prefix) bool { return p.Addr() == ip })
}

// inSubnetOf returns the destination's address in the subnet of one of ips. Of overlapping subnets the narrowest
// counts, as in routing. Within that subnet, the advertised address is preferred, and then an address in ips. The
// boolean is false if no subnet matches.
func (d Destination) inSubnetOf(ips []netip.Addr) (netip.Addr, bool) {
	var found []netip.Prefix
	for _, p := range d.Interfaces {
		if p.Addr().IsGlobalUnicast() && slices.ContainsFunc(ips, p.Contains) {
			found = append(found, p)
		}
	}
	if len(found) == 0 {
		return netip.Addr{}, false
	}
	advertised := parse(d.Service)
	rank := func(ip netip.Addr) int {
		switch {
		case slices.Contains(advertised, ip):
			return 0
		case slices.Contains(ips, ip):
			return 1
		}
		return 2
	}
	return slices.MinFunc(found, func(a, b netip.Prefix) int {
		return cmp.Or(cmp.Compare(b.Bits(), a.Bits()), cmp.Compare(rank(a.Addr()), rank(b.Addr())))
	}).Addr(), true
}

// parse returns the IP addresses in a list that may also have names.
func parse(list []string) (ips []netip.Addr) {
	for _, text := range list {
		if ip, err := netip.ParseAddr(text); err == nil {
			ips = append(ips, ip.Unmap())
		}
	}
	return ips
}

// sharedSpace is the range of RFC 6598, which overlay networks use. The Internet does not route it.
var sharedSpace = netip.MustParsePrefix("100.64.0.0/10")

func isPublic(ip netip.Addr) bool {
	return ip.IsGlobalUnicast() && !ip.IsPrivate() && !sharedSpace.Contains(ip)
}

// IsLoopback reports whether a name or an IP address leads only to the caller's own host.
func IsLoopback(host string) bool {
	return host == "localhost" || slices.ContainsFunc(parse([]string{host}), netip.Addr.IsLoopback)
}
