package dbhost

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/naradctl/naradctl-plane/internal/host/systemd"
)

const (
	unitPrefix = "naradctl-plane-db-"
	unitNote   = "unit"
)

func systemctl(ctx context.Context, args ...string) (string, error) {
	return Self().Run(ctx, "systemctl", args...)
}

// Server describes how to run a database server.
type Server struct {
	Partition, Dir string
	Account        Account
	Command        []string
	// StopSignal makes the server shut down cleanly when the host does.
	StopSignal syscall.Signal
	// Umask is in octal. Empty leaves the default.
	Umask string
	// Before names a unit that dependent services are ordered after. Ordering the server before this unit makes systemd
	// stop the dependent services first.
	Before string
	// Directives are further assignments for the [Service] section of its unit.
	Directives []string
	// Log is the file to which a kept unit sends the server's output, if any.
	Log string
}

func (s Server) unit() string {
	topic, index, _ := strings.Cut(s.Partition, "/")
	return fmt.Sprintf("%s%.100s-%s-%s.service", unitPrefix, topic, index, key(s.Dir))
}

// Launch starts a server that outlives the agent and is not restarted after a crash or a reboot. It does not wait for
// the server to become ready. The caller has verified that no server runs in the directory.
func (h Host) Launch(ctx context.Context, s Server) (Process, error) {
	if err := ctx.Err(); err != nil {
		return Process{}, err
	}
	if h.Systemd {
		return s.launchUnit(ctx)
	}
	var log *os.File
	err := s.Account.Do(func() (err error) {
		log, err = os.OpenFile(filepath.Join(s.Dir, LogFile), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
		return err
	})
	if err != nil {
		return Process{}, err
	}
	defer log.Close()
	command := s.Command
	if s.Umask != "" && s.Umask != processOf(os.Getpid()).Umask() {
		command = append([]string{"/bin/sh", "-c", `umask "$0" && exec "$@"`, s.Umask}, command...)
	}
	cmd := s.Account.command(context.Background(), command[0], command[1:]...)
	cmd.Dir, cmd.Stdout, cmd.Stderr = s.Dir, log, log
	if err := cmd.Start(); err != nil {
		return Process{}, err
	}
	process := processOf(cmd.Process.Pid)
	go func() { _ = cmd.Wait() }() // reaps the server if it exits before the agent does
	return process, nil
}

func (s Server) launchUnit(ctx context.Context) (Process, error) {
	// An abandoned request could start the server after a later call has found it stopped.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Minute)
	defer cancel()
	// This waits for the unit of a previous run to be unloaded. Usually there is none.
	_, _ = systemctl(ctx, "stop", systemd.OnlyThisUnit, s.unit())
	args := []string{"--quiet", "--collect", "--unit", s.unit(), "--description", "naradctl-plane " + s.Partition,
		"--service-type", "exec", "--uid", s.Account.Name, "--working-directory", s.Dir,
		"-p", "KillMode=mixed", "-p", fmt.Sprintf("KillSignal=%d", s.StopSignal), "-p", "TimeoutStopSec=1h",
		"-p", "OOMPolicy=continue", "-p", "LimitNOFILE=65535", "-p", "UMask=" + cmp.Or(s.Umask, "0022"),
		"-p", "After=network.target"}
	if s.Before != "" {
		args = append(args, "-p", "Before="+s.Before)
	}
	for _, directive := range s.Directives {
		args = append(args, "-p", directive)
	}
	args = append(args, "--")
	for _, arg := range s.Command {
		args = append(args, strings.ReplaceAll(arg, "$", "$$"))
	}
	if _, err := Self().Run(ctx, "systemd-run", args...); err != nil {
		return Process{}, err
	}
	return mainProcess(ctx, s.unit())
}

func mainProcess(ctx context.Context, unit string) (Process, error) {
	text, err := systemctl(ctx, "show", "--value", "--property", "MainPID", unit)
	if err != nil {
		return Process{}, err
	}
	pid, err := strconv.Atoi(text)
	return processOf(pid), err
}

var fatalLine = regexp.MustCompile(`(FATAL|PANIC|DETAIL|HINT):  .*|LOG:  (could not|invalid) .*`)

// refusedLogin matches the lines that PostgreSQL logs for each client that connects while it starts or stops.
var refusedLogin = regexp.MustCompile(
	`FATAL:  the database system is |DETAIL:  (Consistent recovery state has not|Hot standby mode is disabled)`)

// Exited returns the error for a server that exited unexpectedly, with the end of its log.
func (h Host) Exited(ctx context.Context, s Server, logFile string) error {
	return fmt.Errorf("the server of %s exited: %s", s.Partition, exitCause(h.LogTail(ctx, s, logFile, 1000)))
}

// exitCause selects the lines of a server's log that explain its exit.
func exitCause(log string) string {
	lines := slices.DeleteFunc(slices.Collect(strings.Lines(log)), refusedLogin.MatchString)
	end := strings.Join(lines[max(0, len(lines)-8):], "")
	// PostgreSQL follows the cause of a failed start with several lines that only report the exit.
	if causes := fatalLine.FindAllString(end, -1); causes != nil {
		end = strings.Join(causes, "\n")
	}
	return cmp.Or(lastLines(end), "it logged nothing")
}

// LogTail returns the last lines of a server's output, or "" if that is unreadable. logFile is the server's own log
// file, if it has one.
func (h Host) LogTail(ctx context.Context, s Server, logFile string, lines int) (output string) {
	n := strconv.Itoa(lines)
	if unit := h.KeptUnit(s.Dir); unit != "" {
		if output, _ = s.Account.Run(ctx, "tail", "-n", n, cmp.Or(logFile, s.Log)); output == "" {
			output, _ = Self().Run(ctx, "journalctl", "--quiet", "--lines="+n, "--output=cat", "_SYSTEMD_UNIT="+unit)
		}
		return output
	}
	if h.Systemd {
		output, _ = Self().Run(ctx, "journalctl", "--quiet", "--lines="+n, "--output=cat", "_SYSTEMD_UNIT="+s.unit())
	} else {
		output, _ = s.Account.Run(ctx, "tail", "-n", n, filepath.Join(s.Dir, LogFile))
	}
	if output == "" && logFile != "" {
		output, _ = s.Account.Run(ctx, "tail", "-n", n, logFile)
	}
	return output
}

// foreignUnit returns the unit of an adopted server, or "". A unit counts only if the server is its main process: a
// server that was started by hand may belong to the unit of a login service or of the agent.
func foreignUnit(ctx context.Context, p Process) (string, error) {
	if !systemd.Available() {
		return "", nil
	}
	groups, _ := os.ReadFile(p.path("cgroup")) // a process that has exited has none
	for line := range strings.Lines(string(groups)) {
		unit := filepath.Base(strings.TrimSpace(line))
		if !strings.HasSuffix(unit, ".service") || strings.HasPrefix(unit, unitPrefix) {
			continue
		}
		if main, err := mainProcess(ctx, unit); err != nil || main == p {
			return unit, err
		}
	}
	return "", nil
}

// RememberUnit records the systemd unit of an adopted server, for StopUnit and StartUnit.
func (h Host) RememberUnit(ctx context.Context, dir string, p Process) error {
	if h.KeptUnit(dir) != "" {
		return nil // KeepUnit has recorded it
	}
	unit, err := foreignUnit(ctx, p)
	if err != nil || !p.Alive() {
		return err
	}
	return h.SetNote(dir, unitNote, unit)
}

// ForgetUnit undoes RememberUnit.
func (h Host) ForgetUnit(dir string) error { return h.SetNote(dir, unitNote, "") }

// StopUnit tells systemd to stop the remembered unit, so that it does not restart the server. It does not wait, and
// does nothing unless p runs in that unit.
func (h Host) StopUnit(ctx context.Context, dir string, p Process) error {
	unit := h.Note(dir, unitNote)
	if unit == "" || !p.InUnit(unit) {
		return nil
	}
	_, err := systemctl(ctx, "stop", systemd.OnlyThisUnit, "--no-block", unit)
	return err
}

// InUnit reports whether the process belongs to a systemd unit.
func (p Process) InUnit(unit string) bool {
	groups, _ := os.ReadFile(p.path("cgroup")) // a process that has exited has none
	return strings.Contains(string(groups), "/"+unit+"\n")
}

// ResetUnit clears the failure that systemd records if a server exits before its unit's stop command has run. The host
// would otherwise be degraded until it reboots.
func (h Host) ResetUnit(ctx context.Context, dir string) {
	unit := h.Note(dir, unitNote)
	if unit == "" {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	// Errors are ignored: the unit's state affects neither the server nor its data.
	_ = Poll(ctx, unit+" to stop", func() (bool, error) {
		state, err := systemctl(ctx, "show", "--value", "--property", "ActiveState", unit)
		if state == "failed" {
			_, err = systemctl(ctx, "reset-failed", unit)
		}
		return state != "deactivating", err
	})
}

// StartUnit starts the remembered unit and returns the server that then runs in dir. It returns no process if there
// is no such unit or the unit no longer serves dir; the caller then launches the server itself.
func (h Host) StartUnit(ctx context.Context, g Program, dir string) (Process, error) {
	unit := h.Note(dir, unitNote)
	if unit == "" {
		return Process{}, nil
	}
	if _, err := systemctl(ctx, "start", unit); ctx.Err() != nil {
		return Process{}, err
	}
	server, _, err := g.Find(dir)
	return server, err
}
