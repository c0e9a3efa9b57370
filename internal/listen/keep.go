package listen

import (
	"cmp"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/naradctl/naradctl-plane/internal/cmdline"
)

// keepNotePrefix starts the note that suggests "routes --keep-address".
const keepNotePrefix = "to keep its present addresses working after the move, "

// KeepCosts is what clients and operators give up when a host keeps an address.
const KeepCosts = "the service sees the old host's address instead of its clients', each request takes one more " +
	"hop, and the old host must stay up"

// Forwardable returns the addresses that a service's host can forward once it has left: all those with a port that
// other hosts can reach. An empty host stands for the wildcards of both IP versions, because a socket on [::] usually
// accepts IPv4 too.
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
		switch ip := a.Addr(); {
		case !onPort(func(b netip.Addr) bool { return !b.IsLoopback() }):
		case ip == netip.IPv6Unspecified():
			addresses = append(addresses, ":"+strconv.Itoa(int(a.Port())))
		case has(netip.IPv6Unspecified()), ip.Is4() && !ip.IsUnspecified() && has(netip.IPv4Unspecified()):
		default:
			addresses = append(addresses, a.String())
		}
	}
	return addresses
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

// KeepNote suggests that a service's host keep its addresses, after removing the obstacles. It is a note and never a
// step, because scripts run those.
func KeepNote(partition string, obstacles []string) string {
	note := keepNotePrefix
	if len(obstacles) > 0 {
		note += "first " + strings.Join(obstacles, ", and ") + "; then "
	}
	return note + "run on its present host: " + KeepCommand(partition).String() + " (" + KeepCosts + ")"
}

// IsKeepNote reports whether a note is from KeepNote.
func IsKeepNote(note string) bool { return strings.HasPrefix(note, keepNotePrefix) }

// KeptNote replaces KeepNote once the addresses are kept.
func KeptNote(addresses []string) string {
	return "its present host will forward " + capped(addresses) + " to the new one"
}

// KeepCommand returns "routes --keep-address" for a partition.
func KeepCommand(partition string, flags ...any) cmdline.Command {
	return cmdline.Routes.With(partition, "--keep-address").With(flags...).Under("sudo")
}

// ForwarderAdvice explains why a partition cannot move to a node that forwards its old addresses.
func ForwarderAdvice(node, partition string) string {
	return node + " forwards the old addresses of " + partition + ": to move it there, first run on that host: " +
		KeepCommand(partition, "--remove").String()
}
