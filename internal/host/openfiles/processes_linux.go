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

// Process is a process that uses a directory.
type Process struct {
	PID  int
	Name string
	// Unit is the process's systemd unit, such as "redis-server.service", or "" if it has none.
	Unit string
	// startTime is the start time from /proc/PID/stat. Only Servers sets it.
	startTime string
}

// String describes the process, as in "redis-server (process 812)".
func (p Process) String() string {
	if p.PID == 0 {
		return "a process that can't be seen from here"
	}
	return fmt.Sprintf("%s (process %d)", p.Name, p.PID)
}

// Processes returns the processes that can modify a file below dir, and those that run as dir's owner with dir as their
// working directory. The latter matter because a service without open files may hold data in memory until it exits. An
// error means that the answer is unknown.
func Processes(dir string) ([]Process, error) { return processes(dir, Writers) }

func processes(dir string, writers writersFunc) ([]Process, error) {
	uses, err := writers(dir, nil)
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
		process := filepath.Join("/proc", e.Name())
		if pid, err := strconv.Atoi(e.Name()); err == nil && worksIn(process, at) && !onlyReads(process, dir) {
			found[pid] = true
		}
	}
	var out []Process
	own := unit("/proc/self")
	for pid := range found {
		process := filepath.Join("/proc", strconv.Itoa(pid))
		p := Process{PID: pid, Name: name(process), Unit: unit(process)}
		if p.Unit == own {
			p.Unit = "" // The process runs in the caller's own systemd unit, so it has no unit of its own.
		}
		out = append(out, p)
	}
	slices.SortFunc(out, func(a, b Process) int { return cmp.Compare(a.PID, b.PID) })
	return out, nil
}

// WorksIn reports whether the process has dir as its working directory and runs as dir's owner.
func (p Process) WorksIn(dir string) bool {
	at, err := os.Stat(dir)
	return err == nil && worksIn(filepath.Join("/proc", strconv.Itoa(p.PID)), at)
}

// Names reports whether the process's command line names dir, as "--data-dir=data" does.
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

// worksIn implements WorksIn for a /proc directory. It returns false for a process that the caller may not inspect.
func worksIn(process string, dir os.FileInfo) bool {
	cwd, err := os.Stat(filepath.Join(process, "cwd"))
	return err == nil && os.SameFile(cwd, dir) && runsAs(process, dir)
}

// unit returns a process's systemd service, from a cgroup line such as "0::/system.slice/redis-server.service". A
// manually started process belongs to a login session, or to the service that runs the session.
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
