package directory

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/naradctl/naradctl-plane/internal/drivers/contract"
	"github.com/naradctl/naradctl-plane/internal/host/openfiles"
)

// finder finds the processes of a service. A service in containers may have no file open, and a shell in its directory
// is no part of the service. The finder therefore asks a driver that can locate its service, and searches the host's
// processes only for other drivers. A finder has no state, and any goroutine may call it.
type finder struct{ driver *contract.Abilities }

// query selects the processes that find returns.
type query struct {
	search func(dir string) ([]openfiles.Process, error)
	whole  bool // containers that have only partly returned after an outage count as not running
	own    bool // omit what the driver knows not to be its server, such as a tool that restores a backup
}

var (
	anyUser        = query{search: openfiles.Processes}
	anyUserQuick   = query{search: openfiles.QuickProcesses}
	anyServer      = query{search: openfiles.Servers, whole: true}
	anyServerQuick = query{search: openfiles.QuickServers, whole: true}
	ownServer      = query{search: openfiles.Servers, whole: true, own: true}
)

func (f finder) find(dir string, q query) (found []openfiles.Process, err error) {
	if f.locates() {
		var running contract.Running
		if running, err = f.driver.Extras.Containers.Locate(dir); !q.whole || !running.Incomplete {
			found = running.Processes
		}
	} else if found, err = q.search(dir); q.own {
		found = f.withoutOtherServers(dir, found)
	}
	isTool := func(p openfiles.Process) bool { return q.own && p.PID != 0 && !f.driver.Hooks.IsServer(p.Name) }
	return slices.DeleteFunc(found, isTool), err
}

// locates reports whether the driver finds its services itself.
func (f finder) locates() bool { return f.driver.Extras.Containers != nil }

// hostServers is openfiles.Servers without the other servers that share dir. Routes must not lead to such a server,
// and it must not hide the exit of the partition's own.
func (f finder) hostServers(dir string) ([]openfiles.Process, error) {
	found, err := openfiles.Servers(dir)
	return f.withoutOtherServers(dir, found), err
}

func (f finder) withoutOtherServers(dir string, found []openfiles.Process) []openfiles.Process {
	isOther := f.driver.Extras.IsOtherServer
	return slices.DeleteFunc(found, func(p openfiles.Process) bool { return isOther != nil && isOther(dir, p.PID) })
}

// located returns what the driver knows about the containers in dir, or the zero value.
func (f finder) located(dir string) (running contract.Running) {
	if f.locates() {
		running, _ = f.driver.Extras.Containers.Locate(dir) // the start reports an engine that does not answer
	}
	return running
}

// nameServer describes the service in dir, without worker processes. The result is "" if no service is found.
func (f finder) nameServer(dir string) string {
	if f.locates() {
		if running, err := f.driver.Extras.Containers.Locate(dir); err == nil {
			return running.Name
		}
	}
	if servers, _ := openfiles.Servers(dir); len(servers) > 0 {
		return servers[0].String()
	}
	return ""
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
