package directory

import (
	"cmp"
	"errors"
	"net/netip"
	"strings"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/host/openfiles"
	"github.com/naradctl/naradctl-plane/internal/listen"
)

// sockets returns where the process that serves a partition listens, and who is connected to it.
func (h *hostReport) sockets(p cluster.PartitionID) (listen.Sockets, error) {
	if _, frozen, err := h.listeners(p); err != nil || frozen {
		return listen.Sockets{}, cmp.Or(err, errNotServed)
	}
	known := h.stateOf(p).host.cached.Load()
	if known == nil {
		return listen.Sockets{}, errNotServed
	}
	return known.process.Sockets()
}

// CountClients implements extension.DirectoryStore.
func (s *Store) CountClients(p cluster.PartitionID) (local, remote int, err error) {
	sockets, err := s.host.sockets(p)
	for _, n := range sockets.Local {
		local += n
	}
	for _, n := range sockets.Remote {
		remote += n
	}
	return local, remote, err
}

// clientNotes tells the operator what a move means for the clients of a service. A driver that is external, or locates
// its service itself, writes its own notes.
func (h *hostReport) clientNotes(p cluster.PartitionID, name string) []string {
	if !h.opts.Starts || h.finder.locates() {
		return nil
	}
	sockets, err := h.sockets(p)
	if err != nil && !errors.Is(err, errNotServed) { // the process in a container may not be found
		return []string{"its addresses and its clients are unknown: " + validText(err)}
	}
	traits := h.opts.hooks().Traits()
	notes := listen.Service{
		Sockets: sockets, Partition: name, Host: h.opts.Host, Mapped: traits.MapsAddresses, Advice: traits.ListenAdvice,
		Kept: keptStatus(p, name).Addresses,
	}.Notes()
	for i, note := range notes {
		// A note may contain the path of a socket, which need not be valid UTF-8.
		notes[i] = strings.ToValidUTF8(note, "?")
	}
	return notes
}

// listenersTTL is how long a port that is changed at runtime can go unnoticed. Finding it scans all processes.
const listenersTTL = 10 * time.Second

// listeners caches the addresses of a running service.
type listeners struct {
	process   openfiles.Process
	addresses []netip.AddrPort
	udp       []netip.AddrPort
	found     time.Time
}

// Listeners returns the TCP addresses of the process that serves a partition, as the kernel reports them. It returns
// none if the partition is frozen or about to be. It never waits for the driver.
func (s *Store) Listeners(p cluster.PartitionID) (addresses []netip.AddrPort, frozen bool, err error) {
	return s.host.listeners(p)
}

func (h *hostReport) listeners(p cluster.PartitionID) (addresses []netip.AddrPort, frozen bool, err error) {
	ps := h.partitions.find(p)
	if !h.opts.Starts {
		return nil, false, errors.New("its driver is external, so its port is unknown: publish an address in " +
			"Describe, name the port as in --listen ADDRESS=PORT, or use .Host in the template")
	}
	if ps == nil {
		return nil, false, errNotServed
	}
	r, _ := ps.active()
	if ps.lifecycle.isFreezing() || r != nil && r.Frozen {
		return nil, true, nil
	}
	// A released service keeps its route until its topic is released too.
	if r == nil || r.Stranded != nil || !r.Released && ps.serving() == nil {
		return nil, false, errNotServed
	}
	known := ps.host.cached.Load()
	if known != nil && time.Since(known.found) < listenersTTL && known.process.Runs() {
		return known.addresses, false, nil
	}
	found, err := h.finder.findListeners(ps.files(*r).data)
	if err != nil {
		return nil, false, err
	}
	ps.host.cached.Store(found)
	return found.addresses, false, nil
}
