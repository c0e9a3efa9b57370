package directory

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/host/openfiles"
)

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
	sl := s.slots.find(p)
	if !s.opts.Starts {
		return nil, false, errors.New("its driver is external, so its port is unknown: name the port, as in " +
			"--listen ADDRESS=PORT, or use .Host in the template")
	}
	if sl == nil {
		return nil, false, errNotServed
	}
	r, _ := sl.active()
	if sl.freezing.Load() > 0 || r != nil && r.Frozen {
		return nil, true, nil
	}
	// A released service keeps its route until its topic is released too.
	if r == nil || r.Stranded != nil || !r.Released && sl.serving() == nil {
		return nil, false, errNotServed
	}
	if known := sl.listeners.Load(); known != nil && time.Since(known.found) < listenersTTL && known.process.Runs() {
		return known.addresses, false, nil
	}
	found, err := s.finder.findListeners(sl.files(*r).data)
	if err != nil {
		return nil, false, err
	}
	sl.listeners.Store(found)
	return found.addresses, false, nil
}

var errNotServed = errors.New("its service is not running")

// findListeners searches for the server of dir and its addresses.
func (f finder) findListeners(dir string) (*listeners, error) {
	if f.locates() {
		running, err := f.driver.Extras.Containers.Locate(dir)
		if err != nil || len(running.Processes) == 0 {
			return nil, errors.Join(errNotServed, err)
		}
		return &listeners{running.Processes[0], running.Listeners, running.UDP, time.Now()}, nil
	}
	servers, err := f.hostServers(dir)
	if err == nil && len(servers) == 0 && f.driver.Hooks.Traits().RunsCommands {
		servers = openfiles.Containers(dir) // an idle application may have no file open
	}
	if err != nil || len(servers) == 0 {
		return nil, errors.Join(errNotServed, err)
	}
	// An exporter or a backup tool may also name the directory and listen on a port.
	server := servers[max(0, slices.IndexFunc(servers, func(p openfiles.Process) bool { return p.WorksIn(dir) }))]
	addresses, err := server.TCPListeners()
	if err != nil {
		return nil, fmt.Errorf("list the ports of %s: %w", server, err)
	}
	return &listeners{server, addresses, server.UDPListeners(), time.Now()}, nil
}
