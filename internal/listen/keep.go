package listen

import (
	"cmp"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/naradctl/naradctl-plane/internal/cmdline"
)

// KeepCosts describes the drawbacks of keeping a service's address on the old host.
const KeepCosts = "the service sees the old host's address instead of its clients', each request takes one more " +
	"hop, the old host must stay up, and clients of the old address are refused for the whole of a move back"

// Access describes how a service's access rules constrain a proxy, which hides the clients' addresses from the service.
type Access struct {
	// Obstacles lists the changes required before clients may be forwarded, each as an imperative.
	Obstacles []string
	// File holds the rules by address, if the service has any.
	File string
	// Allow lists the networks that the rules admit. If it is empty, Problem explains why the operator must name the
	// networks.
	Allow   []netip.Prefix
	Problem string
}

// Forwarding describes what a service's host would forward after a move. Public packages expose this type and Access,
// so both are plain data.
type Forwarding struct {
	Access Access
	// Addresses are the result of Forwardable, and Omitted is the result of Omitted.
	Addresses, Omitted []string
	// Published means that a container engine publishes the ports.
	Published bool
}

// Forwardable returns the addresses that a service's host can forward after the service has left: all addresses with a
// port that other hosts can reach. An empty host stands for the wildcards of both IP versions, because a socket on [::]
// usually accepts IPv4 too. The exception is a port on which the service has also bound particular IPv4 addresses.
func Forwardable(listeners []netip.AddrPort) (addresses []string) {
	listeners = slices.Compact(slices.SortedFunc(slices.Values(listeners), func(a, b netip.AddrPort) int {
		return cmp.Or(cmp.Compare(a.Port(), b.Port()), a.Compare(b))
	}))
	for _, a := range listeners {
		onPort := func(match func(netip.Addr) bool) bool {
			return slices.ContainsFunc(listeners, func(b netip.AddrPort) bool {
				return b.Port() == a.Port() && match(b.Addr())
			})
		}
		has := func(ip netip.Addr) bool { return onPort(func(b netip.Addr) bool { return b == ip }) }
		bothVersions := has(netip.IPv6Unspecified()) && (has(netip.IPv4Unspecified()) || !onPort(netip.Addr.Is4))
		switch ip := a.Addr(); {
		case !onPort(func(b netip.Addr) bool { return !b.IsLoopback() }):
		case bothVersions && ip == netip.IPv6Unspecified():
			addresses = append(addresses, ":"+strconv.Itoa(int(a.Port())))
		case bothVersions, !ip.IsUnspecified() && has(wildcardOf(ip)):
		default:
			addresses = append(addresses, a.String())
		}
	}
	return addresses
}

func wildcardOf(ip netip.Addr) netip.Addr {
	if ip.Is4() {
		return netip.IPv4Unspecified()
	}
	return netip.IPv6Unspecified()
}

// keeps reports whether a proxy on the kept addresses receives the connections to address.
func keeps(kept []string, address string) bool {
	a, err := netip.ParseAddrPort(address)
	return slices.Contains(kept, address) || err == nil && (slices.Contains(kept, ":"+strconv.Itoa(int(a.Port()))) ||
		slices.Contains(kept, netip.AddrPortFrom(wildcardOf(a.Addr()), a.Port()).String()))
}

// Omitted names the addresses of a service that its host cannot forward.
func Omitted(tcp, udp []netip.AddrPort) (omitted []string) {
	forwardable := Forwardable(tcp)
	for _, a := range tcp {
		if !keeps(forwardable, a.String()) {
			omitted = append(omitted, a.String())
		}
	}
	for _, a := range udp {
		omitted = append(omitted, "UDP port "+strconv.Itoa(int(a.Port())))
	}
	slices.Sort(omitted)
	return slices.Compact(omitted)
}

// OmittedNote explains the result of Omitted.
func OmittedNote(omitted []string) string {
	return "only TCP ports that other hosts can reach are forwarded; not kept: " + capped(omitted)
}

// OwnAddress returns where a service's own host, which advertises host, reaches it without loopback, or "".
func OwnAddress(host string, listeners []netip.AddrPort) (address string) {
	for _, a := range listeners {
		switch ip := a.Addr(); {
		case ip.IsUnspecified() || ip.String() == host:
			if strings.Contains(host, ":") {
				host = "[" + host + "]"
			}
			return host + ":" + strconv.Itoa(int(a.Port()))
		case !ip.IsLoopback():
			address = cmp.Or(address, a.String())
		}
	}
	return address
}

// KeepNote suggests that a service's host keep its addresses, after removing the obstacles. The suggestion is a note
// and never a step, because scripts run steps without review.
func KeepNote(f Forwarding, partition string) string {
	note := "to keep its present addresses working after the move, " // controllers before 0.8 match these words
	command, costs := KeepCommand(partition), KeepCosts
	if len(f.Access.Obstacles) > 0 {
		note += "first " + strings.Join(f.Access.Obstacles, ", and ") + "; then "
	}
	if f.Access.Problem != "" {
		command = KeepCommand(partition, "--allow", "NETWORK")
	}
	if len(f.Omitted) > 0 {
		costs += "; " + OmittedNote(f.Omitted)
	}
	return note + "run on its present host: " + command.String() + " (" + costs + ")"
}

// KeptNotes returns the notes that replace KeepNote once a proxy is installed. The notes compare the proxy's addresses
// and admitted networks with the service's current configuration.
func KeptNotes(f Forwarding, partition string, kept []string, admitted Networks) []string {
	note := "its present host will forward " + capped(kept) + " to the new one"
	if len(f.Access.Obstacles) > 0 {
		note = WarningPrefix + note + ", so first " + strings.Join(f.Access.Obstacles, ", and ")
	}
	notes := []string{note, "that proxy admits " + admitted.Clients() + "; a move back requires removing the proxy " +
		"first, so its clients are refused for the whole of that move"}
	if allow := Networks(f.Access.Allow); len(allow) > 0 && !allow.Covers(admitted) {
		notes = append(notes, WarningPrefix+"that proxy admits clients that "+f.Access.File+" refuses: unless that is "+
			"intended, run on its host: "+KeepCommand(partition, "--allow", strings.Join(allow.List(), ",")).String())
	}
	added := slices.DeleteFunc(slices.Clone(f.Addresses), func(a string) bool { return keeps(kept, a) })
	if len(added) > 0 {
		notes = append(notes, WarningPrefix+"addresses that were added after that proxy's installation are not kept ("+
			capped(added)+"): to keep them, run on its host: "+KeepCommand(partition).String())
	}
	if len(f.Omitted) > 0 {
		notes = append(notes, WarningPrefix+OmittedNote(f.Omitted))
	}
	return notes
}

// KeepCommand returns "routes --keep-address" for a partition.
func KeepCommand(partition string, flags ...any) cmdline.Command {
	return cmdline.Routes.With(partition, "--keep-address").With(flags...).Under("sudo")
}

// ForwarderAdvice explains why a partition cannot move to a node that forwards its old addresses.
func ForwarderAdvice(node, partition string) string {
	return node + " forwards the old addresses of " + partition + ", and a move there needs the proxy's removal, " +
		"so their clients are refused for the whole move, including the copy: to accept that, first run on that " +
		"host: " + KeepCommand(partition, "--remove").String()
}
