package openfiles

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"

	"github.com/naradctl/naradctl-plane/internal/host/fstree"
	"github.com/naradctl/naradctl-plane/internal/host/mounts"
)

// A lease costs three system calls per file, and clients wait for several such checks during a move. In a large tree,
// the quick checks therefore visit only the entries whose name is part of a path that some process has open or mapped.
// A quick check misses a writer that uses another name, such as a hard link, and therefore never proves a copy frozen.

const (
	// quickFrom is the number of entries beyond which reading /proc is cheaper than their leases.
	quickFrom = 4096
	// initialPIDNamespace is the kernel's constant for the namespace that sees all processes.
	initialPIDNamespace = "pid:[4026531836]"
)

// QuickWriters is like Writers, but faster in a large tree, where it can miss a writer that uses a hard link.
func QuickWriters(dir string, omit func(path string, isDir bool) bool) ([]Use, error) {
	return Writers(dir, omitUnused(omit, quickFrom, func() map[string]bool { return hostNamesInUse(dir) }))
}

// QuickProcesses is like Processes, but uses QuickWriters, and so can miss a writer.
func QuickProcesses(dir string) ([]Process, error) { return processes(dir, QuickWriters) }

// QuickServers is like Servers, but uses QuickWriters, and so can miss a writer.
func QuickServers(dir string) ([]Process, error) { return servers(dir, QuickWriters) }

// writersFunc is Writers or a variant.
type writersFunc func(dir string, omit func(path string, isDir bool) bool) ([]Use, error)

// someWriters is like QuickWriters, but falls back to Writers if the quick check skips files and finds no writer.
func someWriters(dir string, omit func(path string, isDir bool) bool) ([]Use, error) {
	skipped := false
	uses, err := Writers(dir, omitUnused(omit, quickFrom, func() map[string]bool {
		names := hostNamesInUse(dir)
		skipped = names != nil
		return names
	}))
	if skipped && len(uses) == 0 {
		return Writers(dir, omit)
	}
	return uses, err
}

// omitUnused extends omit for one walk. Once the number of visited entries exceeds first, the walk also skips entries
// whose base name is not in inUse(). If inUse returns nil, nothing more is skipped.
func omitUnused(omit fstree.Omit, first int, inUse func() map[string]bool) fstree.Omit {
	inUse = sync.OnceValue(inUse)
	return func(path string, isDir bool) bool {
		if omit != nil && omit(path, isDir) {
			return true
		}
		first--
		return first < 0 && inUse() != nil && !inUse()[filepath.Base(path)]
	}
}

func hostNamesInUse(dir string) map[string]bool {
	if namespace, _ := os.Readlink("/proc/self/ns/pid"); namespace != initialPIDNamespace {
		return nil
	}
	return namesInUse("/proc", dir)
}

// namesInUse returns the elements of all paths that are open, in a shared mapping, or mounted from dir. It returns nil
// if those are unknown.
func namesInUse(proc, dir string) map[string]bool {
	binds, err := mounts.Binds(dir)
	if err != nil {
		return nil
	}
	entries, err := os.ReadDir(proc)
	if _, hidden := os.Stat(filepath.Join(proc, "1")); err != nil || hidden != nil {
		return nil
	}
	names := map[string]bool{}
	add := func(path string) {
		for name := range strings.SplitSeq(strings.TrimSuffix(path, " (deleted)"), "/") {
			names[name] = true
		}
	}
	for _, b := range binds {
		add(b.Path) // a container's paths lack the directories above its mounts
	}
	for _, e := range entries {
		if _, err := strconv.Atoi(e.Name()); err != nil {
			continue
		}
		// Root is denied only the few processes that a security module or a sandbox protects.
		if err := eachPathInUse(filepath.Join(proc, e.Name()), add); err != nil && !gone(err) && os.Geteuid() != 0 {
			return nil
		}
	}
	return names
}

func eachPathInUse(process string, fn func(path string)) error {
	fds, err := os.ReadDir(filepath.Join(process, "fd"))
	if err != nil {
		return err
	}
	for _, fd := range fds {
		path, err := os.Readlink(filepath.Join(process, "fd", fd.Name()))
		if err != nil && !gone(err) {
			return err
		}
		fn(path)
	}
	maps, err := os.ReadFile(filepath.Join(process, "maps"))
	for line := range strings.Lines(string(maps)) {
		// As in "7f1c… rw-s 00000000 fe:00 1234 /var/lib/redis/x".
		if _, rest, _ := strings.Cut(line, " "); len(rest) > 3 && rest[3] == 's' {
			fn(strings.TrimSuffix(rest, "\n"))
		}
	}
	return err
}
