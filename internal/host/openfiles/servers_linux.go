package openfiles

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
)

// Servers returns the processes that serve dir. A server listens on a socket, and has dir as the working directory or
// on the command line. An idle shell in dir therefore does not count. If no process qualifies, Servers returns the
// processes that can modify files in dir. An error means that the answer is unknown.
func Servers(dir string) ([]Process, error) { return servers(dir, someWriters) }

func servers(dir string, writers writersFunc) ([]Process, error) {
	at, err := os.Stat(dir)
	if err != nil {
		return nil, err
	}
	processes, err := os.ReadDir("/proc")
	if err != nil {
		return nil, fmt.Errorf("list processes: %w", err)
	}
	// The kernel hides some of the caller's own processes, such as ssh-agent. A service that the caller started is not
	// hidden, so ignore hidden processes if the caller owns dir.
	own := isOwner(at, os.Geteuid())
	var out []Process
	var hidden error
	for _, e := range processes {
		pid, err := strconv.Atoi(e.Name())
		if err != nil {
			continue
		}
		p, process := Process{PID: pid}, filepath.Join("/proc", e.Name())
		cwd, err := os.Stat(filepath.Join(process, "cwd"))
		if errors.Is(err, fs.ErrPermission) && !own && runsAs(process, at) {
			hidden = err
		}
		if (err == nil && os.SameFile(cwd, at) && !onlyReads(process, dir) || p.Names(dir)) && listens(process) {
			out = append(out, describeProcess(pid))
		}
	}
	if len(out) > 0 {
		return out, nil
	}
	uses, err := writers(dir, nil)
	if err == nil && len(uses) == 0 && hidden != nil {
		err = fmt.Errorf("cannot inspect the processes of the owner of %s: %w", dir, hidden)
	}
	for _, u := range uses {
		if !slices.ContainsFunc(out, func(p Process) bool { return p.PID == u.PID }) {
			out = append(out, describeProcess(u.PID))
		}
	}
	return out, err
}

// Listens reports whether the process listens on a socket, unlike a tool that merely writes files.
func (p Process) Listens() bool { return listens(filepath.Join("/proc", strconv.Itoa(p.PID))) }

func describeProcess(pid int) Process {
	process := filepath.Join("/proc", strconv.Itoa(pid))
	begun, _ := startTimeOf(process)
	return Process{PID: pid, Name: name(process), Unit: unit(process), startTime: begun}
}

// Runs reports whether a process that Servers returned is still running. It is cheap, and returns false for a process
// that is not visible.
func (p Process) Runs() bool {
	begun, runs := startTimeOf(filepath.Join("/proc", strconv.Itoa(p.PID)))
	return runs && begun == p.startTime
}

// startTimeOf returns a process's start time, which distinguishes it from later processes with the same PID. runs is
// false once all of its threads have exited. The state alone does not show that, because it is the main thread's.
func startTimeOf(process string) (at string, runs bool) {
	text, err := os.ReadFile(filepath.Join(process, "stat"))
	if err != nil {
		return "", false
	}
	// Skip the second field, the command name, which may contain spaces and parentheses.
	f := strings.Fields(string(text[strings.LastIndexByte(string(text), ')')+1:]))
	const state, threads, startTime = 0, 17, 19
	if len(f) <= startTime {
		return "", false
	}
	if count, _ := strconv.Atoi(f[threads]); count <= 1 && (f[state] == "Z" || f[state] == "X") {
		return "", false
	}
	return f[startTime], true
}

// listens reports whether a process has a listening TCP or Unix socket.
func listens(process string) bool {
	fds, err := os.ReadDir(filepath.Join(process, "fd"))
	if err != nil {
		return false
	}
	sockets := map[string]bool{}
	for _, fd := range fds {
		link, err := os.Readlink(filepath.Join(process, "fd", fd.Name()))
		if number, ok := strings.CutPrefix(link, "socket:["); ok && err == nil {
			sockets[strings.TrimSuffix(number, "]")] = true
		}
	}
	if len(sockets) == 0 {
		return false
	}
	for _, kind := range []struct {
		name         string
		state, inode int // column indexes
		waits        func(state string) bool
	}{
		{"tcp", 3, 9, func(s string) bool { return s == "0A" }},
		{"tcp6", 3, 9, func(s string) bool { return s == "0A" }},
		{"unix", 3, 6, func(s string) bool {
			flags, err := strconv.ParseUint(s, 16, 64)
			return err == nil && flags&acceptsConnections != 0
		}},
	} {
		text, err := os.ReadFile(filepath.Join(process, "net", kind.name))
		if err != nil {
			continue
		}
		for line := range strings.Lines(string(text)) {
			if f := strings.Fields(line); len(f) > kind.inode && kind.waits(f[kind.state]) && sockets[f[kind.inode]] {
				return true
			}
		}
	}
	return false
}

// acceptsConnections is the flag of a listening socket in /proc/net/unix.
const acceptsConnections = 1 << 16

// runsAs reports whether a process runs as the directory's owner.
func runsAs(process string, dir os.FileInfo) bool {
	text, err := os.ReadFile(filepath.Join(process, "status"))
	if err != nil {
		return false
	}
	for line := range strings.Lines(string(text)) {
		if ids, ok := strings.CutPrefix(line, "Uid:"); ok {
			return slices.ContainsFunc(strings.Fields(ids), func(id string) bool {
				uid, err := strconv.Atoi(id)
				return err == nil && isOwner(dir, uid)
			})
		}
	}
	return false
}

func isOwner(dir os.FileInfo, uid int) bool {
	owner, ok := dir.Sys().(*syscall.Stat_t)
	return ok && int64(owner.Uid) == int64(uid)
}

// DeletedFiles returns the relative paths of the deleted files below dir that the process has open, and whether it can
// write to each.
func (p Process) DeletedFiles(dir string) map[string]bool {
	if parent, err := filepath.EvalSymlinks(filepath.Dir(dir)); err == nil {
		dir = filepath.Join(parent, filepath.Base(dir)) // /proc shows resolved paths
	}
	process, files := filepath.Join("/proc", strconv.Itoa(p.PID)), map[string]bool{}
	entries, _ := os.ReadDir(filepath.Join(process, "fd")) // a process that is gone or hidden shows nothing
	for _, fd := range entries {
		path, _ := os.Readlink(filepath.Join(process, "fd", fd.Name()))
		path, inside := strings.CutPrefix(path, dir+"/")
		if name, deleted := strings.CutSuffix(path, " (deleted)"); inside && deleted {
			writes, _ := forWriting(filepath.Join(process, "fdinfo", fd.Name())) // it may have been closed
			files[name] = files[name] || writes
		}
	}
	return files
}

// ReplacedProgram returns the path of the process's executable if another file has taken its place, and "" otherwise.
// A program that was only removed does not count, because it could not be started again.
func (p Process) ReplacedProgram() string {
	process := filepath.Join("/proc", strconv.Itoa(p.PID))
	link, _ := os.Readlink(filepath.Join(process, "exe")) // a process that is gone or hidden shows nothing
	path, deleted := strings.CutSuffix(link, " (deleted)")
	if !deleted || !p.Runs() {
		return ""
	}
	if _, err := os.Lstat(filepath.Join(process, "root", path)); err != nil { // the process may be in a container
		return ""
	}
	return path
}
