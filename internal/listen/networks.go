package listen

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
)

// Networks is a set of client addresses. Each network matches only its own IP version.
type Networks []netip.Prefix

// All returns the networks that hold every address.
func All() Networks {
	return Networks{netip.PrefixFrom(netip.IPv4Unspecified(), 0), netip.PrefixFrom(netip.IPv6Unspecified(), 0)}
}

// ParseNetworks parses networks in CIDR notation, single addresses and "all". The result is sorted.
func ParseNetworks(list []string) (n Networks, _ error) {
	for _, text := range list {
		text = strings.TrimSpace(text)
		network, _ := netip.ParsePrefix(text) // IsValid reports the failure
		if ip, err := netip.ParseAddr(text); err == nil && ip.Zone() == "" {
			network = netip.PrefixFrom(ip, ip.BitLen())
		}
		switch {
		case strings.EqualFold(text, "all"):
			n = append(n, All()...)
		case !network.IsValid() || network.Addr().Is4In6():
			return nil, fmt.Errorf(`%q is not a network such as 10.0.0.0/24 or fd00::/64, an address, or "all"`, text)
		default:
			n = append(n, network.Masked())
		}
	}
	slices.SortFunc(n, netip.Prefix.Compare)
	return slices.Compact(n), nil
}

// Contains reports whether a client's address is in one of the networks.
func (n Networks) Contains(ip netip.Addr) bool {
	ip = ip.Unmap().WithZone("")
	return slices.ContainsFunc(n, func(network netip.Prefix) bool { return network.Contains(ip) })
}

// Covers reports whether each network of other lies within one of n.
func (n Networks) Covers(other Networks) bool {
	for _, inner := range other {
		holds := func(outer netip.Prefix) bool { return outer.Bits() <= inner.Bits() && outer.Contains(inner.Addr()) }
		if !slices.ContainsFunc(n, holds) {
			return false
		}
	}
	return true
}

// List is the inverse of ParseNetworks.
func (n Networks) List() (list []string) {
	if n.Covers(All()) {
		return []string{"all"}
	}
	for _, network := range n {
		list = append(list, network.String())
	}
	return list
}

// Admitted returns the networks that a proxy has published. A proxy that publishes none admits all clients.
func Admitted(published []string) Networks {
	if n, err := ParseNetworks(published); err == nil && len(n) > 0 {
		return n
	}
	return All()
}

// Clients describes the clients that a proxy with these networks admits.
func (n Networks) Clients() string {
	if n.Covers(All()) {
		return "all clients"
	}
	return "clients from " + strings.Join(n.List(), ", ") + " and from its own host"
}
