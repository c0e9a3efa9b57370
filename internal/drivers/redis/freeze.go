package redis

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	mathrand "math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
	"github.com/naradctl/naradctl-plane/internal/host/mounts"
)

// The source of a warm move stays alive while it is frozen, because its latest writes may exist only in memory.
// Invariant I1 rests on three measures:
//
//   - CLIENT PAUSE holds writes, expiry and eviction.
//   - No client can lift the pause: all are disconnected, and every user but freezeUser is disabled.
//   - A restart loses both, but finds the directory fenced. Paused rules out a restart before the fence.
//
// The listeners are hidden as well, so that clients get a connection error and retry elsewhere. One stays open, because
// a restarted agent must be able to thaw the server.
//
// A stop begins with the same freeze. With a pause alone, a client could lift it after the snapshot, and waiting
// clients could use up maxclients, which would keep the driver from ever lifting it.

// freezeUser exists only during a freeze.
const freezeUser = "naradctl-plane-freeze"

// freezeCommands are checked beforehand, because a freeze that lacks one of them might never be undone.
var freezeCommands = []string{"client pause _", "client unpause", "client kill _", "config set _ _", "acl setuser _",
	"acl deluser _"}

// freeze records how a paused server differs from the settings and users in its state.
type freeze struct {
	// Password is that of freezeUser.
	Password string `json:"password"`
	// Run is the run_id of the frozen process.
	Run string `json:"run,omitempty"`
	// Settings are the values during the freeze.
	Settings settings `json:"settings"`
	// Socket is renamed to Hidden. Both are empty without a Unix socket, and relative inside the data directory.
	Socket string `json:"socket,omitempty"`
	Hidden string `json:"hidden,omitempty"`
}

func (f *freeze) login() credentials { return credentials{freezeUser, f.Password} }

// planFreeze chooses the password and the settings that hide a frozen server from clients. The driver keeps access
// through the renamed Unix socket, or else through a random loopback address. run is the server's run_id.
func (s *server) planFreeze(ctx context.Context, run string) (*freeze, error) {
	f := &freeze{Password: rand.Text(), Run: run, Settings: settings{}}
	if s.client.endpoint.Network == "unix" {
		live, err := s.client.get(ctx, "unixsocket")
		if err != nil {
			return nil, err
		}
		f.Socket = strings.TrimPrefix(live["unixsocket"], s.Dir+"/")
		f.Hidden = filepath.Join(filepath.Dir(f.Socket), "."+rand.Text()[:4]+".sock") // socket paths must be short
		for _, name := range []string{"port", "tls-port"} {
			if s.Settings.number(name) != 0 {
				f.Settings[name] = "0"
			}
		}
	} else {
		f.Settings["bind"] = fmt.Sprintf("127.254.%d.%d", mathrand.N(256), 1+mathrand.N(254))
	}
	// The fence of a mount point takes the files out of the working directory, so the server must not write new ones.
	if mounts.IsMountPoint(s.Dir) {
		f.Settings["save"], f.Settings["auto-aof-rewrite-percentage"] = "", "0"
	}
	return f, nil
}

// workDir returns a short path of a process's working directory, even if that was renamed.
func workDir(p dbhost.Process) string { return fmt.Sprintf("/proc/%d/cwd", p.PID) }

// entrance returns where the driver reaches a frozen server.
func (s *server) entrance() dbhost.Endpoint {
	switch f := s.Freeze; {
	case f.Hidden == "":
		return dbhost.Endpoint{Network: "tcp", Address: net.JoinHostPort(f.Settings["bind"], s.Settings["port"])}
	case filepath.IsAbs(f.Hidden):
		return dbhost.Endpoint{Network: "unix", Address: f.Hidden}
	default:
		return dbhost.Endpoint{Network: "unix", Address: cmp.Or(s.fenced, workDir(s.process)) + "/" + f.Hidden}
	}
}

// freeze stops all writes until thaw, and returns the server's final INFO. It waits neither for the disk nor for any
// client or replica. before is an earlier INFO on the same connection.
func (s *server) freeze(ctx context.Context, before settings) (settings, error) {
	if err := s.client.require(ctx, freezeCommands...); err != nil {
		return nil, err
	}
	f, err := s.planFreeze(ctx, before["run_id"])
	if err != nil {
		return nil, err
	}
	s.Phase, s.Freeze, s.Tally = paused, f, nil
	if err := s.save(); err != nil {
		return nil, err
	}
	// Pause in a separate round trip, during which the server flushes the replies to writes already executed.
	if err := s.client.pipeline(ctx, pauseWrites); err != nil {
		return nil, err
	}
	if err := s.hide(ctx); err != nil {
		return nil, errors.Join(err, s.thaw(ctx))
	}
	// Settings and users may have changed until the clients were gone.
	if _, err := s.record(ctx); err != nil {
		return nil, err
	}
	lock := []command{{"acl", "setuser", freezeUser, "reset", "on", ">" + f.Password, "+@all"}}
	// A late client may have been accepted from the backlog, and may have lifted the pause.
	lock = append(append(lock, s.switchUsers("off")...), killClients, killSubscribers, pauseWrites)
	if err := s.client.pipeline(ctx, lock...); err != nil {
		return nil, err
	}
	if _, quiet := f.Settings["save"]; quiet {
		if err := s.endChildren(ctx); err != nil {
			return nil, err
		}
	}
	return s.client.info(ctx)
}

var (
	pauseWrites     = command{"client", "pause", 10 * 365 * 24 * 3600 * int64(1000), "write"} // ten years
	killClients     = command{"client", "kill", "type", "normal"}
	killSubscribers = command{"client", "kill", "type", "pubsub"}
)

// hide moves the listeners out of the clients' reach, disconnects the clients, and tests the driver's entrance.
func (s *server) hide(ctx context.Context) error {
	f := s.Freeze
	if err := s.renameSocket(f.Socket, f.Hidden); err != nil {
		return err
	}
	// In one write, so that no CONFIG REWRITE can persist the settings.
	if err := s.client.pipeline(ctx, configSet(f.Settings), killClients, killSubscribers); err != nil {
		return err
	}
	at := s.entrance()
	conn, err := s.account.Dial(ctx, at.Network, at.Address)
	if err != nil {
		return fmt.Errorf("the frozen server would be unreachable for the driver: %w", err)
	}
	return conn.Close()
}

func (s *server) renameSocket(from, to string) error {
	if from == "" {
		return nil
	}
	return s.account.Do(func() error { return os.Rename(s.resolve(from), s.resolve(to)) })
}

// switchUsers turns the users that are recorded as enabled "on" or "off".
func (s *server) switchUsers(flag string) (commands []command) {
	for _, user := range s.Users {
		if rules := aclRules(user); len(rules) > 1 && rules[1] == "on" {
			commands = append(commands, command{"acl", "setuser", rules[0], flag})
		}
	}
	return commands
}

// thaw undoes any prefix of freeze, and ends the connection. The server may also have been restarted since.
func (s *server) thaw(ctx context.Context) error {
	defer s.disconnect()
	f, restored := s.Freeze, settings{}
	live, err := s.client.get(ctx, "*")
	if err != nil {
		return err
	}
	for name, value := range f.Settings {
		if live[name] == value {
			restored[name] = s.Settings[name]
		}
	}
	var commands []command
	if s.client.login == f.login() {
		commands = s.switchUsers("on")
	}
	// In one write, so that no client sees a part of the freeze. Deleting the user closes its connections.
	commands = append(commands, configSet(restored), command{"client", "unpause"},
		command{"acl", "deluser", freezeUser})
	if err := s.client.pipeline(ctx, commands...); err != nil && !refused(err, "LOADING") {
		return errors.Join(err, s.checkPorts())
	}
	if f.Hidden == "" {
		return nil
	}
	at := s.entrance()
	conn, err := s.account.Dial(ctx, at.Network, at.Address)
	if err != nil && ctx.Err() == nil && (dbhost.Absent(err) || errors.Is(err, syscall.ECONNREFUSED)) {
		return s.removeHiddenSocket() // already restored, or an earlier process's
	}
	if err != nil {
		return err
	}
	return errors.Join(conn.Close(), s.renameSocket(f.Hidden, f.Socket))
}

func (s *server) removeHiddenSocket() error {
	if s.Freeze == nil || s.Freeze.Hidden == "" {
		return nil
	}
	return s.account.Do(func() error { return removeSocket(s.resolve(s.Freeze.Hidden)) })
}

// endChildren aborts a running snapshot or rewrite. The server does not count an exit by SIGUSR1 as a failure.
func (s *server) endChildren(ctx context.Context) error {
	idle := func(info settings) bool {
		return info["rdb_bgsave_in_progress"] == "0" && info["aof_rewrite_in_progress"] == "0"
	}
	before, err := s.client.info(ctx)
	if err != nil || idle(before) {
		return err
	}
	_, children, err := s.program(sameProcess).Find(workDir(s.process))
	for _, child := range children {
		if child != s.process {
			err = errors.Join(err, child.Signal(syscall.SIGUSR1))
		}
	}
	if err != nil {
		return err
	}
	_, err = s.client.await(ctx, "a child process to exit", func(info settings) (bool, error) {
		return idle(info) || info["total_forks"] != before["total_forks"], nil
	})
	return err
}

// withFenced calls fn with a partition's state, if its files exist. files is where the fence has put them.
func (d *Driver) withFenced(p driver.Partition, files string, fn func(*server) error) error {
	dir, err := os.OpenFile(files, os.O_RDONLY|syscall.O_DIRECTORY, 0)
	if dbhost.Absent(err) {
		return nil
	}
	if err != nil {
		return err
	}
	defer dir.Close()
	s := d.newServer(p)
	defer s.disconnect()
	// The server's user cannot traverse a fenced mount point, but may use a descriptor of the directory inside.
	s.fenced = fmt.Sprintf("/proc/self/fd/%d/.", dir.Fd())
	if err := s.loadState(); err != nil {
		return err
	}
	return fn(s)
}

// withPaused is withFenced for a server that is paused by Cutover.
func (d *Driver) withPaused(p driver.Partition, files string, fn func(*server) error) error {
	return d.withFenced(p, files, func(s *server) error {
		if s.Phase != paused {
			return nil
		}
		if err := s.findProcess(files, p.Directory); err != nil || !s.running() {
			return err
		}
		return fn(s)
	})
}

// Paused reports whether the server that Cutover froze is still running and frozen. The agent asks after it has fenced
// the directory, and after its own restart.
func (d *Driver) Paused(ctx context.Context, p driver.Partition, files string) (locked bool, err error) {
	defer d.lock(p).mu.Unlock()
	err = d.withPaused(p, files, func(s *server) error {
		err := s.connect(ctx)
		locked = err == nil && s.client.login == s.Freeze.login()
		return err
	})
	return locked, err
}

// StopPaused completes the files of a server that Cutover froze, and ends it. It does not need the fence lifted.
func (d *Driver) StopPaused(ctx context.Context, p driver.Partition, files string) error {
	defer d.lock(p).mu.Unlock()
	return d.withPaused(p, files, func(s *server) error { return s.stopPaused(ctx) })
}

// stopPaused saves a frozen server's data to disk, and ends the process. The data files must hold every write, because
// the partition returns to this copy if the new owner cannot start.
func (s *server) stopPaused(ctx context.Context) error {
	err := s.savePaused(ctx)
	if err != nil {
		return fmt.Errorf("save the data of the frozen server (once another node serves the partition, "+
			"\"kill -KILL %d\" skips this and leaves an outdated old copy): %w", s.process.PID, err)
	}
	if s.Tally = s.takeTally(ctx); s.Tally != nil {
		// Save the tally before the kill, in case the agent crashes just after it. The error can be ignored, because
		// killPaused saves again and reports a failure.
		_ = s.save()
	}
	return s.killPaused(ctx)
}

// killPaused ends a frozen server whose files are complete.
func (s *server) killPaused(ctx context.Context) error {
	if err := errors.Join(s.kill(ctx), s.removeHiddenSocket()); err != nil {
		return err
	}
	s.Phase, s.Freeze = stopping, nil
	return s.save()
}

func (s *server) savePaused(unlimited context.Context) error {
	ctx, cancel := context.WithTimeout(unlimited, snapshotSilence)
	defer cancel()
	if err := s.connect(ctx); err != nil {
		return err
	}
	if s.client.login != s.Freeze.login() {
		// The freeze was interrupted, or the server has restarted.
		if err := s.client.pipeline(ctx, pauseWrites); err != nil && !refused(err, "LOADING") {
			return err
		}
	}
	info, err := s.client.info(ctx)
	if err != nil {
		return err
	}
	if s.noteFreezeSurvival(info); info["loading"] == "1" {
		return nil
	}
	return s.persist(ctx, info, func(ctx context.Context, info settings) error {
		denial, err := s.client.denial(ctx, "psync _ _", "replconf")
		if err != nil {
			return err
		}
		if denial != "" {
			// This continues the stop of a file move, which precedes the fence.
			ctx, cancel := context.WithTimeout(unlimited, saveLimit)
			defer cancel()
			return s.saveSnapshot(ctx, info)
		}
		conn, err := s.requestSnapshot(ctx, info)
		if err != nil {
			return err
		}
		return s.receiveSnapshot(unlimited, conn)
	})
}
