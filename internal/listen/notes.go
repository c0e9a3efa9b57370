package listen

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/naradctl/naradctl-plane/internal/cmdline"
)

// WarningPrefix starts a move's note that needs an action from the operator.
const WarningPrefix = "warning: "

// maxNamed bounds the addresses in one note.
const maxNamed = 8

// Sockets describes where a service listens, and the connected clients.
type Sockets struct {
	TCP  []netip.AddrPort
	Unix []string
	// Remote counts the connections from other hosts by their address. Local counts those from the service's own host
	// by the IP address or the socket's path to which they were made.
	Remote, Local map[string]int
}

// Service describes a service that is about to move.
type Service struct {
	Sockets
	// Partition is its name, and Host the advertised host of its node.
	Partition, Host string
	// Mapped means that its driver adapts the listening addresses to the new host, and reports the result.
	Mapped bool
	// Advice explains how to make the service accept other hosts. It may be empty.
	Advice string
	// Kept lists the TCP addresses that its host will forward.
	Kept []string
}

// Notes tells an operator what a move means for the service's clients.
func (s Service) Notes() (notes []string) {
	if len(s.TCP)+len(s.Unix) == 0 {
		return []string{"it has no port on the host's own network, so its clients are unknown: if clients connect, " +
			"for example through a container's published ports, the new host's firewall must admit them"}
	}
	ports := s.openPorts()
	lost := maps.Clone(s.Local)
	maps.DeleteFunc(lost, func(to string, _ int) bool { return keeps(s.Kept, to) })
	if len(lost) > 0 {
		notes = append(notes, fmt.Sprintf("%sclients on its own host are connected to %s, which they lose with the "+
			"move: point them at the new host, run them there, or give them a local proxy (see docs/routing.md)",
			WarningPrefix, counted(lost)))
	}
	if len(ports) == 0 {
		notes = append(notes, fmt.Sprintf("%sit accepts only local connections, so after the move only programs on "+
			"the new host can reach it: to admit others, first %s, and restart it (%s)", WarningPrefix,
			cmp.Or(s.Advice, "make it listen on an address of its host"), cmdline.StoreRestart.With(s.Partition)))
	}
	switch {
	case len(s.Remote) > 0:
		notes = append(notes, "clients on other hosts are connected from "+counted(s.Remote))
	case len(s.Local) == 0:
		notes = append(notes, "no client is connected now")
	}
	if len(ports) > 0 {
		notes = append(notes, "the new host's firewall must open TCP port "+strings.Join(ports, " and ")+
			" to the clients")
	}
	notes = append(notes, "it listens on "+s.addresses())
	if !s.Mapped {
		notes = append(notes, s.unmappedNote())
	}
	return notes
}

// reachable reports whether other nodes can connect to an address. Nodes that advertise loopback share one host.
func (s Service) reachable(a netip.AddrPort) bool {
	return !a.Addr().IsLoopback() || IsLoopback(s.Host)
}

// openPorts returns the ports that other hosts can connect to.
func (s Service) openPorts() (ports []string) {
	for _, a := range s.TCP {
		if port := strconv.Itoa(int(a.Port())); s.reachable(a) && !slices.Contains(ports, port) {
			ports = append(ports, port)
		}
	}
	slices.Sort(ports)
	return ports
}

func (s Service) addresses() string {
	var list []string
	for _, a := range slices.SortedFunc(slices.Values(s.TCP), netip.AddrPort.Compare) {
		list = append(list, a.String())
	}
	if len(list) == 0 {
		list = slices.Sorted(slices.Values(s.Unix))
	}
	return capped(slices.Compact(list))
}

// unmappedNote describes where a service will listen whose configuration the product does not know.
func (s Service) unmappedNote() string {
	var bound []string
	for _, a := range s.TCP {
		if a.Addr().IsGlobalUnicast() {
			bound = append(bound, a.Addr().String())
		}
	}
	if len(bound) == 0 {
		return "it will listen on the same addresses, unless its configuration on the new host differs"
	}
	slices.Sort(bound)
	return fmt.Sprintf("%sit will listen on the addresses in its configuration on the new host, which the move does "+
		"not change: replace %s there with an address of that host, or the service cannot start", WarningPrefix,
		capped(slices.Compact(bound)))
}

// NewAddressesNote describes where a service will listen. hosts are the results of Map.
func NewAddressesNote(hosts []string, ports ...int) string {
	var list []string
	for _, port := range ports {
		for _, host := range hosts {
			if strings.Contains(host, ":") {
				host = "[" + host + "]"
			}
			if port != 0 {
				list = append(list, fmt.Sprintf("%s:%d", host, port))
			}
		}
	}
	if len(list) == 0 {
		return "it will listen on no TCP port"
	}
	return "it will listen on " + capped(list)
}

// counted lists addresses with their numbers of connections, the busiest first.
func counted(counts map[string]int) string {
	list := slices.SortedFunc(maps.Keys(counts), func(a, b string) int {
		return cmp.Or(cmp.Compare(counts[b], counts[a]), cmp.Compare(a, b))
	})
	for i, address := range list {
		list[i] = fmt.Sprintf("%s (%d)", address, counts[address])
	}
	return capped(list)
}

func capped(list []string) string {
	if more := len(list) - maxNamed; more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(list[:maxNamed], ", "), more)
	}
	return strings.Join(list, ", ")
}
