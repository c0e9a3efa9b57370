package dbhost

import (
	"context"
	"fmt"
	"net/netip"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/drivers/contract"
	"github.com/naradctl/naradctl-plane/internal/host/openfiles"
	"github.com/naradctl/naradctl-plane/internal/rpc/dial"
)

// MissingServer describes a server that has no process in its data directory.
type MissingServer struct {
	Dir string
	// Hosts, Ports and Sockets are where it last listened.
	Hosts   []string
	Ports   []int
	Sockets []string
	// ConfiguredDir is the data directory that its latest configuration file names now, or "".
	ConfiguredDir string
	// UnitDir returns the data directory of a unit with the given command line, or "" if that is uncertain.
	UnitDir func(unit, command string) string
}

var (
	unitCommand  = regexp.MustCompile(`argv\[\]=(.*?) ; `)
	absolutePath = regexp.MustCompile(`/[^\s"';]+`)
)

// FindRelocation implements contract.Extras.FindRelocation for a server that does not run in its directory.
func (h Host) FindRelocation(
	ctx context.Context, g Program, m MissingServer, managed func(dir string) bool,
) (contract.Relocation, error) {
	running, err := h.findRunningElsewhere(ctx, g, m, managed)
	if err != nil || running.Kind == contract.RunsElsewhere {
		return running, err
	}
	configured, err := h.findReconfigured(ctx, m)
	if configured.Dir != "" {
		return configured, nil
	}
	return running, err
}

// findRunningElsewhere looks for a server with another directory in the missing server's unit, or at its address.
func (h Host) findRunningElsewhere(
	ctx context.Context, g Program, m MissingServer, managed func(dir string) bool,
) (found contract.Relocation, err error) {
	servers, err := g.Servers()
	for _, p := range servers {
		dir := p.WorkDirOtherThan(m.Dir)
		if dir == "" {
			continue
		}
		// A server that does not listen yet may still be in the directory from which it was started.
		if h.InUnitOf(m.Dir, p) && (openfiles.Process{PID: p.PID}).Listens() && p.WorkDirOtherThan(m.Dir) == dir {
			evidence := fmt.Sprintf("%s runs on %s", p.Describe(ctx), dir)
			return contract.Relocation{Dir: dir, Evidence: evidence, Kind: contract.RunsElsewhere}, nil
		}
		address := m.addressHeldBy(ctx, p)
		if address == "" || managed(p.path("cwd")) {
			continue
		}
		evidence := fmt.Sprintf("its address %s is already in use by %s, which runs on %s", address, p.Describe(ctx),
			dir)
		found = contract.Relocation{Dir: dir, Evidence: evidence, Kind: contract.Unproven}
		if isCopyOf(dir, m.Dir) {
			found.Kind = contract.RunsElsewhere
			break
		}
	}
	return found, err
}

// findReconfigured looks for another directory in the missing server's unit and configuration.
func (h Host) findReconfigured(ctx context.Context, m MissingServer) (_ contract.Relocation, err error) {
	found := func(subject, dir string) (contract.Relocation, error) {
		evidence := fmt.Sprintf("%s is configured for %s", subject, dir)
		return contract.Relocation{Dir: dir, Evidence: evidence, Kind: contract.Reconfigured}, nil
	}
	// A wrapper or an option may override these paths, so they count only if they hold a copy of the database.
	candidates := []string{m.ConfiguredDir}
	if unit := h.RememberedUnit(m.Dir); unit != "" {
		var text string
		text, err = systemctl(ctx, "show", "--property", "ActiveState,ExecStart,Environment", "--", unit)
		state, command := parseProperties(text), ""
		if match := unitCommand.FindStringSubmatch(state["ExecStart"]); match != nil {
			command = match[1]
		}
		if dir := m.UnitDir(unit, command); filepath.IsAbs(dir) && dir != m.Dir && !SameFile(dir, m.Dir) {
			return found(unit, dir)
		}
		candidates = append(candidates, absolutePath.FindAllString(command+" "+state["Environment"], -1)...)
		if state["ActiveState"] == "active" || state["ActiveState"] == "reloading" {
			err = fmt.Errorf("%s is active, although no server runs in %s: see %s, and stop the unit if it serves "+
				"nothing", unit, m.Dir, cmdline.New("systemctl", "status", unit))
		}
	}
	for _, dir := range candidates {
		if isCopyOf(dir, m.Dir) {
			return found("the server", filepath.Clean(dir))
		}
	}
	return contract.Relocation{}, err
}

// WorkDirOtherThan returns the process's working directory, or "" if that is dir, was deleted or is not visible.
func (p Process) WorkDirOtherThan(dir string) string {
	named, err := os.Readlink(p.path("cwd"))
	if err != nil || strings.HasSuffix(named, " (deleted)") || SameFile(p.path("cwd"), dir) || p.Title() == "" {
		return ""
	}
	return named
}

// isCopyOf reports whether dir is another directory with a state file that was written in original.
func isCopyOf(dir, original string) bool {
	if !filepath.IsAbs(dir) || SameFile(dir, original) {
		return false
	}
	var state struct {
		Dir string `json:"dir"`
	}
	_, err := LoadState(dir, &state)
	return err == nil && state.Dir == original
}

// addressHeldBy returns one of the missing server's addresses on which p listens, or "".
func (m MissingServer) addressHeldBy(ctx context.Context, p Process) string {
	bound, _ := openfiles.Process{PID: p.PID}.TCPListeners() // a process that has exited has none
	for _, address := range bound {
		overlaps := func(host string) bool { return hostOverlaps(ctx, host, address.Addr().Unmap()) }
		if slices.Contains(m.Ports, int(address.Port())) && slices.ContainsFunc(m.Hosts, overlaps) {
			return address.String()
		}
	}
	if len(m.Sockets) == 0 {
		return ""
	}
	listeners, _ := p.Listeners() // a process that has exited has none
	for _, e := range listeners {
		if slices.Contains(m.Sockets, e.Address) {
			return e.Address
		}
	}
	return ""
}

// hostOverlaps reports whether clients of a configured listen address may reach a socket that is bound to ip.
func hostOverlaps(ctx context.Context, host string, ip netip.Addr) bool {
	if ip.IsUnspecified() || strings.HasSuffix(host, "*") {
		return true
	}
	addresses, err := dial.Lookup(ctx, host)
	return err != nil || slices.ContainsFunc(addresses, func(a netip.Addr) bool {
		return a.Unmap().IsUnspecified() || a.Unmap().WithZone("") == ip
	})
}
