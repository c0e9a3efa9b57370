package dbhost

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"github.com/prometheus/procfs"
)

// Process identifies a process even if its PID is reused later. The zero value is no process.
type Process struct {
	PID     int
	name    string
	started uint64
}

// Program identifies the processes of one kind of server.
type Program struct {
	// Names are the possible names of the executable.
	Names []string
	// WorkerTitles are the prefixes of the titles that the server's children give themselves.
	WorkerTitles []string
	// Selector is nil for a program that locks the data directory, because two such servers cannot share a directory.
	Selector Selector
}

// Selector tells the processes of one server from those of other servers with the same working directory.
type Selector interface {
	// SelectServers returns the candidates that may be the server.
	SelectServers(candidates []Process) []Process
	// OwnsOrphan reports whether a worker whose parent has exited belongs to the server.
	OwnsOrphan(worker Process) bool
}

func stat(pid int) (procfs.ProcStat, error) {
	proc, err := procfs.NewProc(pid)
	if err != nil {
		return procfs.ProcStat{}, err
	}
	return proc.Stat()
}

func processOf(pid int) Process {
	s, err := stat(pid)
	if err != nil {
		return Process{}
	}
	return Process{PID: pid, name: s.Comm, started: s.Starttime}
}

// Find returns the server whose working directory is dir, and its other processes there: workers, orphans and a
// process that is exiting. A server is never identified by its port alone, which another one may hold.
func (g Program) Find(dir string) (server Process, others []Process, err error) {
	want, err := os.Stat(dir)
	if Absent(err) {
		return server, nil, nil
	}
	if err != nil {
		return server, nil, err
	}
	all, err := procfs.AllProcs()
	if err != nil {
		return server, nil, fmt.Errorf("list processes: %w", err)
	}
	var found []Process
	for _, proc := range all {
		if cwd, err := os.Stat(Process{PID: proc.PID}.path("cwd")); err == nil && os.SameFile(cwd, want) {
			if p := processOf(proc.PID); slices.Contains(g.Names, p.name) {
				found = append(found, p)
			}
		}
	}
	var servers []Process
	for _, p := range found {
		if g.isServer(p, found) {
			servers = append(servers, p)
		} else {
			others = append(others, p)
		}
	}
	if g.Selector != nil {
		servers = g.Selector.SelectServers(servers)
		others = slices.DeleteFunc(others, func(p Process) bool {
			if parent := p.parent(); slices.Contains(found, parent) && parent.Title() != "" {
				return !slices.Contains(servers, parent)
			}
			return p.Title() != "" && !g.Selector.OwnsOrphan(p)
		})
	}
	switch len(servers) {
	case 0:
		return server, others, nil
	case 1:
		return servers[0], others, nil
	}
	return server, nil, fmt.Errorf("processes %d and %d both serve %s: give each server its own directory "+
		"(see %s)", servers[0].PID, servers[1].PID, dir, neighborsPage)
}

func (g Program) isServer(p Process, siblings []Process) bool {
	title := p.Title()
	if title == "" || slices.Contains(siblings, p.parent()) {
		return false
	}
	isWorker := func(prefix string) bool { return strings.HasPrefix(title, prefix) }
	return !slices.ContainsFunc(g.WorkerTitles, isWorker) && p.Alive()
}

// Kill ends the processes that Find returns, and waits until they have exited.
func (g Program) Kill(ctx context.Context, dir string) error {
	var killed []Process
	return Poll(ctx, "the processes in "+dir+" to exit", func() (bool, error) {
		server, others, err := g.Find(dir)
		unidentified := false
		for _, p := range append(others, server) {
			switch {
			case slices.Contains(killed, p):
			case g.Selector != nil && p.Title() == "" && p.Alive():
				unidentified = true // the process is exiting, or is another server that has only just started
			default:
				err = errors.Join(err, p.Signal(syscall.SIGKILL))
				killed = append(killed, p)
			}
		}
		return !unidentified && !slices.ContainsFunc(killed, Process.Alive), err
	})
}

func (p Process) path(name string) string { return filepath.Join("/proc", strconv.Itoa(p.PID), name) }

// Umask returns the process's file mode creation mask in octal, or "" if it is unknown.
func (p Process) Umask() string {
	status, _ := os.ReadFile(p.path("status")) // a process that has exited has none
	_, rest, _ := strings.Cut(string(status), "\nUmask:\t")
	mask, _, _ := strings.Cut(rest, "\n")
	return mask
}

func (p Process) parent() Process {
	s, err := stat(p.PID)
	if err != nil {
		return Process{}
	}
	return processOf(s.PPID)
}

// Title returns the command line as ps shows it. It is empty for a process that is exiting.
func (p Process) Title() string {
	title, _ := os.ReadFile(p.path("cmdline"))
	return strings.ReplaceAll(string(title), "\x00", " ")
}

// Alive reports whether any thread of the process still exists.
func (p Process) Alive() bool {
	s, err := stat(p.PID)
	return err == nil && s.Starttime == p.started && (s.State != "Z" && s.State != "X" || s.NumThreads > 1)
}

// Wait returns when the process has exited.
func (p Process) Wait(ctx context.Context) error {
	return Poll(ctx, fmt.Sprintf("process %d to exit", p.PID), func() (bool, error) { return !p.Alive(), nil })
}

// Signal signals the process, unless it has exited.
func (p Process) Signal(signal syscall.Signal) error {
	if p.PID == 0 {
		return nil
	}
	// The handle is a pidfd, so it still refers to the process that passes the check below.
	handle, err := os.FindProcess(p.PID)
	if err != nil {
		return err
	}
	defer handle.Release()
	if !p.Alive() {
		return nil
	}
	if err := handle.Signal(signal); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return fmt.Errorf("signal process %d: %w", p.PID, err)
	}
	return nil
}

// Account returns the user as which the process runs.
func (p Process) Account() (Account, error) {
	proc, err := procfs.NewProc(p.PID)
	if err != nil {
		return Account{}, err
	}
	status, err := proc.NewStatus()
	if err != nil {
		return Account{}, err
	}
	return lookupID(fmt.Sprint(status.UIDs[1]))
}

// BinDir returns the directory of the process's executable.
func (p Process) BinDir() (string, error) {
	exe, err := os.Readlink(p.path("exe"))
	return filepath.Dir(exe), err
}

// CheckSupervisor refuses a server that something other than the system's systemd would restart during a freeze.
func (p Process) CheckSupervisor() error {
	supervisors := []string{"supervisord", "runsv", "s6-supervise", "supervise", "supervise-daemo",
		"containerd-shim", "conmon", "docker-init", "patroni", "pg_autoctl", "stolon-keeper"}
	if parent := p.parent(); parent.PID > 1 && slices.Contains(supervisors, parent.name) {
		return fmt.Errorf("the server is supervised by %s (process %d), which would restart it during a move: "+
			"run it under systemd, or use an exec store that stops it", parent.name, parent.PID)
	}
	return nil
}

// Endpoint is an address in the form that net.Dial takes.
type Endpoint struct{ Network, Address string }

// sockets returns the inode numbers of the process's sockets.
func (p Process) sockets() map[uint64]bool {
	inodes := map[uint64]bool{}
	proc, err := procfs.NewProc(p.PID)
	if err != nil {
		return inodes
	}
	targets, _ := proc.FileDescriptorTargets() // a process that has exited has none
	for _, target := range targets {
		var inode uint64
		if _, err := fmt.Sscanf(target, "socket:[%d]", &inode); err == nil {
			inodes[inode] = true
		}
	}
	return inodes
}

// Listeners returns the addresses on which the process accepts connections, Unix sockets first.
func (p Process) Listeners() ([]Endpoint, error) {
	const tcpListen, unixListen = 10, 1 << 16
	proc, err := procfs.NewDefaultFS()
	if err != nil {
		return nil, err
	}
	owned := p.sockets()
	var out []Endpoint
	local, err := proc.NetUNIX()
	if err != nil {
		return nil, err
	}
	for _, s := range local.Rows {
		if !owned[s.Inode] || s.Flags&unixListen == 0 {
			continue
		}
		if !filepath.IsAbs(s.Path) {
			s.Path = p.path("cwd") + "/" + s.Path
		}
		out = append(out, Endpoint{"unix", s.Path})
	}
	//lint:ignore SA1019 The replacement is raw netlink, which is Linux-only and has no parser for this table.
	v4, err := proc.NetTCP()
	//lint:ignore SA1019 The replacement is raw netlink, which is Linux-only and has no parser for this table.
	v6, _ := proc.NetTCP6() // IPv6 may be disabled
	for _, s := range append(v4, v6...) {
		if owned[s.Inode] && s.St == tcpListen {
			out = append(out, TCP(s.LocalAddr.String(), int(s.LocalPort)))
		}
	}
	return out, err
}

// TCP returns the endpoint at which this host reaches a listen address.
func TCP(host string, port int) Endpoint {
	switch host {
	case "*", "0.0.0.0":
		host = "127.0.0.1"
	case "::":
		host = "::1"
	}
	return Endpoint{"tcp", net.JoinHostPort(host, strconv.Itoa(port))}
}

// Dialed reports whether the process is the other end of an accepted IPv4 loopback connection.
func (p Process) Dialed(conn net.Conn) bool {
	proc, err := procfs.NewDefaultFS()
	if err != nil {
		return false
	}
	//lint:ignore SA1019 The replacement is raw netlink, which is Linux-only and has no parser for this table.
	table, err := proc.NetTCP()
	if err != nil {
		return false
	}
	owned := p.sockets()
	for _, s := range table {
		if owned[s.Inode] && TCP(s.LocalAddr.String(), int(s.LocalPort)).Address == conn.RemoteAddr().String() &&
			TCP(s.RemAddr.String(), int(s.RemPort)).Address == conn.LocalAddr().String() {
			return true
		}
	}
	return false
}
