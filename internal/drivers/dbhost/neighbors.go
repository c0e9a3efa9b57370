package dbhost

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/host/hostcmd"
)

const neighborsPage = "docs/databases.md#other-servers-in-the-directory"

// Neighbor is another server that has files in or below a data directory. The fence of a move would break it.
type Neighbor struct {
	// Name identifies the server for an operator, and Path is the path that the server uses.
	Name, Path string
	// Remedy has the instruction as its Reason. It has a command only for the layouts of packages.
	Remedy hostcmd.Step
}

// NeighborFinder finds the running and the configured servers of one product.
type NeighborFinder interface {
	// ServersIn returns the servers that have files in or below dir.
	ServersIn(ctx context.Context, dir string) ([]Neighbor, error)
}

// NeighborBlockers returns a blocker for each of the given neighbors of dir, and for those of the other product.
func (h Host) NeighborBlockers(ctx context.Context, dir string, found []Neighbor) (blockers []error) {
	if h.OtherProduct != nil {
		others, err := h.OtherProduct.ServersIn(ctx, dir)
		if found = append(found, others...); err != nil {
			return []error{err}
		}
	}
	for _, n := range found {
		err := fmt.Errorf("another server, %s, uses %s on %s, and a move would take that path away: %s (see %s)",
			n.Name, n.Path, h.Address, n.Remedy.Reason, neighborsPage)
		if n.Remedy.Command != cmdline.None {
			err = cmdline.Errorf("%w:%s", err, cmdline.Offer(n.Remedy.Effect, n.Remedy.Command.On(h.Address)))
		}
		blockers = append(blockers, err)
	}
	return blockers
}

// SameFile reports whether two paths lead to one existing file.
func SameFile(a, b string) bool {
	first, err := os.Stat(a)
	second, secondErr := os.Stat(b)
	return err == nil && secondErr == nil && os.SameFile(first, second)
}

// Within reports whether an absolute path leads to dir, into it or through it. The path need not exist.
func Within(path, dir string) bool {
	if !filepath.IsAbs(path) {
		return false
	}
	for ; path != "/"; path = filepath.Dir(path) {
		if SameFile(path, dir) {
			return true
		}
		if target, err := filepath.EvalSymlinks(path); err == nil && target != path && Within(target, dir) {
			return true
		}
	}
	return false
}

// WorkDirIn returns the process's working directory if that is dir or lies below it, and otherwise "". It compares
// inodes, because the paths of a process in a container mean something else on the host.
func (p Process) WorkDirIn(dir string) string {
	cwd := p.path("cwd")
	named, _ := os.Readlink(cwd) // a process that has exited has none
	elements := strings.Split(named, "/")
	for up := range elements {
		if SameFile(cwd+strings.Repeat("/..", up), dir) {
			return filepath.Join(dir, filepath.Join(elements[len(elements)-up:]...))
		}
	}
	return ""
}

// Describe names a server for an operator, by its unit if it has one.
func (p Process) Describe(ctx context.Context) string {
	if unit := OwnUnit(ctx, p); unit != "" {
		return unit
	}
	return fmt.Sprintf("%s (process %d)", p.name, p.PID)
}

// RememberedUnit returns the kept or adopted unit of the server in dir, or "".
func (h Host) RememberedUnit(dir string) string { return h.Note(dir, unitNote) }

// InUnitOf reports whether a process belongs to the remembered unit of dir, or to the one that Launch creates for it.
func (h Host) InUnitOf(dir string, p Process) bool {
	groups, _ := os.ReadFile(p.path("cgroup")) // a process that has exited has none
	unit := h.RememberedUnit(dir)
	return unit != "" && p.InUnit(unit) || strings.Contains(string(groups), "-"+key(dir)+".service\n")
}

var unfinishedWrite = regexp.MustCompile(`(^|/)\.tmp-\d+$`)

// IsUnfinishedWrite reports whether a path is a temporary file of WriteFile.
func IsUnfinishedWrite(path string) bool { return unfinishedWrite.MatchString(path) }
