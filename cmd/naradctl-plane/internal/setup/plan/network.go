package plan

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"
)

// ipOf returns the IP address to which h resolves a name, or the zero value if the address is unknown.
func (h *Host) ipOf(name string) netip.Addr {
	ip, _ := netip.ParseAddr(cmp.Or(h.Routes[name].IP, name))
	return ip
}

// networkOf returns the network of the interface that has an address, or the zero value.
func (h *Host) networkOf(name string) netip.Prefix {
	for _, n := range h.Networks {
		if n.Addr() == h.ipOf(name) {
			return n.Masked()
		}
	}
	return netip.Prefix{}
}

// rank orders the addresses that h could advertise. Addresses in the network of an already configured host come first,
// so that a host added later uses the same network.
func (in *Input) rank(h *Host) []string {
	var first, rest []string
	for _, name := range in.Candidates(h) {
		if slices.ContainsFunc(in.Hosts, func(other *Host) bool {
			return other.networkOf(in.configuredAddress(other)).Contains(h.ipOf(name))
		}) {
			first = append(first, name)
		} else {
			rest = append(rest, name)
		}
	}
	return append(first, rest...)
}

// inNetwork returns the candidate addresses of h that every host resolves into in.Network, and fails if there are none.
// Without a requested network, it returns all candidates.
func (in *Input) inNetwork(h *Host, candidates []string) ([]string, error) {
	if !in.Network.IsValid() {
		return candidates, nil
	}
	candidates = slices.DeleteFunc(candidates, func(name string) bool {
		return slices.ContainsFunc(in.Hosts, func(from *Host) bool {
			ip := from.ipOf(name)
			// A host may resolve its own name to loopback. obstacle decides whether such a name can be used.
			return !in.Network.Contains(ip) && !(from == h && ip.IsLoopback())
		})
	})
	switch address := in.configuredAddress(h); {
	case len(candidates) > 0:
		return candidates, nil
	case address != "":
		return nil, fmt.Errorf("its daemons use %s, which is not in %s, and setup does not change an address: omit "+
			"--network", address, in.Network)
	}
	return nil, fmt.Errorf("has no address in %s, only %s", in.Network, strings.Join(h.IPs, ", "))
}

// describeNetwork returns the addresses that the plan has chosen, or "" if all hosts have one already.
func (p *planner) describeNetwork() string {
	var networks, addresses []string
	chosen, alternatives := false, false
	for _, h := range p.targets {
		chosen = chosen || p.configuredAddress(h.Host) == ""
		alternatives = alternatives || len(h.IPs) > 1
		if n := cmp.Or(p.Input.Network, h.networkOf(h.address)); n.IsValid() {
			networks = append(networks, n.String())
		}
		addresses = append(addresses, h.Name(Agent)+" at "+cmp.Or(h.Routes[h.address].IP, h.address))
	}
	if !chosen {
		return ""
	}
	text := strings.Join(addresses, ", ")
	if len(networks) > 0 {
		text = strings.Join(distinct(networks...), " and ") + ", with " + text
	}
	if alternatives && !p.Input.Network.IsValid() {
		text += " (--network chooses another)"
	}
	return text
}
