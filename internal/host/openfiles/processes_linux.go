package openfiles

import (
	"cmp"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// Process is one that uses a directory.
type Process struct {
	PID  int
	Name string
	// Unit is that of systemd which it belongs to, such as redis-server.service; empty when it has none.
	Unit string
	// begun is when it began, as the kernel counts; known of what Servers has found.
	begun string
}

// String is such as "redis-server (process 812)".
func (p Process) String() string {
	if p.PID == 0 {
		return "a process that can't be seen from here"
	}
	return fmt.Sprintf("%s (process %d)", p.Name, p.PID)
}

// Processes lists who can change a file below dir, and what runs as the directory's owner and works in it: a service
// that has no file open keeps its data in memory until it ends. An error means that nobody knows.
func Processes(dir string) ([]Process, error) {
	uses, err := Writers(dir, nil)
	if err != nil {
		return nil, err
	}
	found := map[int]bool{}
	for _, u := range uses {
		found[u.PID] = true
	}
	at, err := os.Stat(dir)
	if gone(err) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	processes, err := os.ReadDir("/proc")
	if err != nil {
		return nil, fmt.Errorf("list processes: %w", err)
	}
	for _, e := range processes {
		if pid, err := strconv.Atoi(e.Name()); err == nil && worksIn(filepath.Join("/proc", e.Name()), at) {
			found[pid] = true
		}
	}
	var out []Process
	own := unit("/proc/self")
	for pid := range found {
		process := filepath.Join("/proc", strconv.Itoa(pid))
		p := Process{PID: pid, Name: name(process), Unit: unit(process)}
		if p.Unit == own {
			p.Unit = "" // whoever started this program started that one
		}
		out = append(out, p)
	}
	slices.SortFunc(out, func(a, b Process) int { return cmp.Compare(a.PID, b.PID) })
	return out, nil
}

// WorksIn says whether a process has a directory as its own and runs as the directory's owner.
func (p Process) WorksIn(dir string) bool {
	at, err := os.Stat(dir)
	return err == nil && worksIn(filepath.Join("/proc", strconv.Itoa(p.PID)), at)
}

// Names says whether a process's command line names a directory, as "--data-dir=data" does.
func (p Process) Names(dir string) bool {
	process := filepath.Join("/proc", strconv.Itoa(p.PID))
	line, err1 := os.ReadFile(filepath.Join(process, "cmdline"))
	cwd, err2 := os.Readlink(filepath.Join(process, "cwd"))
	return err1 == nil && err2 == nil &&
		slices.ContainsFunc(strings.Split(string(line), "\x00"), func(word string) bool {
			if _, value, ok := strings.Cut(word, "="); ok {
				word = value
			}
			if !filepath.IsAbs(word) {
				word = filepath.Join(cwd, word)
			}
			return filepath.Clean(word) == dir
		})
}

// worksIn says whether a process has a directory as its own and runs as the directory's owner. One that can't be looked
// into belongs to somebody else, or there is no right to know.
func worksIn(process string, dir os.FileInfo) bool {
	cwd, err := os.Stat(filepath.Join(process, "cwd"))
	return err == nil && os.SameFile(cwd, dir) && runsAs(process, dir)
}

// unit reads lines such as "0::/system.slice/redis-server.service". What somebody started by hand belongs to his
// session, or to what runs that.
func unit(process string) string {
	text, err := os.ReadFile(filepath.Join(process, "cgroup"))
	if err != nil {
		return ""
	}
	for line := range strings.Lines(string(text)) {
		_, path, _ := strings.Cut(strings.TrimSpace(line), "::")
		if name := filepath.Base(path); strings.HasPrefix(path, "/system.slice/") &&
			strings.HasSuffix(name, ".service") {
			return name
		}
	}
	return ""
}
