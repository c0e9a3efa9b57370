package dbhost

import (
	"fmt"
	"net"
	"os"
	"slices"
	"strconv"

	"github.com/prometheus/procfs"

	"github.com/naradctl/naradctl-plane/internal/host/hostcmd"
)

// Servers returns all of the program's servers on this host, without their workers.
func (g Program) Servers() ([]Process, error) {
	all, err := procfs.AllProcs()
	if err != nil {
		return nil, fmt.Errorf("list processes: %w", err)
	}
	var found []Process
	for _, proc := range all {
		if name, _ := proc.Comm(); slices.Contains(g.Names, name) { // a process that has exited has no name
			found = append(found, processOf(proc.PID))
		}
	}
	return slices.DeleteFunc(slices.Clone(found), func(p Process) bool { return !g.isServer(p, found) }), nil
}

// Running returns the program's servers on this host, by data directory. It leaves out those in containers, whose
// paths mean something else here.
func (g Program) Running() (map[string]Process, error) {
	found, err := g.Servers()
	if err != nil {
		return nil, err
	}
	servers := map[string]Process{}
	for _, p := range found {
		dir, err := os.Readlink(p.path("cwd"))
		if err != nil {
			continue
		}
		cwd, cwdErr := os.Stat(p.path("cwd"))
		named, err := os.Stat(dir)
		// The agent's sandbox may hide a home directory. Adopting it prints the remedy.
		if cwdErr == nil && (err == nil && os.SameFile(cwd, named) || err != nil && hostcmd.InHome(dir)) {
			servers[dir] = p
		}
	}
	return servers, nil
}

// RunningPIDs is Running with process IDs.
func (g Program) RunningPIDs() (map[string]int, error) {
	servers, err := g.Running()
	pids := map[string]int{}
	for dir, p := range servers {
		pids[dir] = p.PID
	}
	return pids, err
}

// HoldsPort reports whether the process listens on one of the TCP ports.
func (p Process) HoldsPort(ports []int) bool {
	listeners, _ := p.Listeners() // a process that has exited has none
	return slices.ContainsFunc(listeners, func(e Endpoint) bool {
		_, text, _ := net.SplitHostPort(e.Address)
		port, _ := strconv.Atoi(text)
		return e.Network == "tcp" && slices.Contains(ports, port)
	})
}
