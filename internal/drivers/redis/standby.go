package redis

import (
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
	"github.com/naradctl/naradctl-plane/internal/host/fstree"
)

// proofStall is how long a standby may apply nothing while the source is frozen.
const proofStall = 5 * time.Second

func (m *instance) closeRelay() {
	m.relay.Close()
	m.relay = nil
}

// Standby implements driver.Replicator.
func (d *Driver) Standby(ctx context.Context, p driver.Partition, from driver.Upstream) (driver.StandbyStatus, error) {
	var status driver.StandbyStatus
	m := d.lock(p)
	defer m.mu.Unlock()
	source, err := decodeSpec(from.Spec)
	if err != nil {
		return status, err
	}
	if err := d.createStandby(ctx, p, source); err != nil {
		return status, err
	}
	s, err := d.load(p)
	if err != nil {
		return status, err
	}
	defer s.disconnect()
	switch {
	case s.Phase != syncing:
		return driver.StandbyStatus{Lost: "the standby is detached from its source"}, nil
	case !s.running():
		// A restarted replica needs a full copy anyway.
		return driver.StandbyStatus{Lost: s.host.Exited(ctx, s.service(), s.path("logfile")).Error()}, nil
	}
	if err := s.awaitConnection(ctx); err != nil {
		return status, err
	}
	info, err := s.client.info(ctx)
	if err != nil || info["loading"] == "1" {
		return status, err
	}
	from.Dial = m.buffer.wrap(from.Dial)
	if m.relay == nil {
		m.abortsSeen = abortWatch{seen: source.Aborts}
		return status, s.follow(ctx, from, source.Login)
	}
	if err := m.relay.Update(from.Dial); err != nil {
		m.connects.Store(0)
		return status, fmt.Errorf("connect the standby to its source: %w", err)
	}
	wasLinked := m.linked
	if m.linked = info["master_link_status"] == "up"; !m.linked {
		// The password may have been rotated since the standby last connected.
		if err := s.useLogin(ctx, source.Login); err != nil || wasLinked {
			return status, err // the agent counts only the failures of a standby that it knows not to be ready
		}
		return status, s.copyFailure(ctx, info, source.Aborts)
	}
	m.connects.Store(0)
	m.abortsSeen = abortWatch{seen: source.Aborts}
	status = driver.StandbyStatus{Position: info.number("slave_repl_offset"),
		Ready: aofComplete(info) || s.compacting(info)}
	if !status.Ready {
		return status, aofError(info)
	}
	// The snapshot from the initial copy would only grow stale on a server that writes none.
	if !source.HasDump {
		err = s.account.Remove(s.dump(), moveSnapshot)
	}
	// A standby does not hold its ports, so one may have been taken since the preflight. Finding that only in Prove
	// would pause the source needlessly.
	return status, errors.Join(err, s.syncAOF(), s.checkPorts())
}

// copyFailure returns an error once for each full synchronization that the standby has given up. Redis only logs that,
// and retries.
func (s *server) copyFailure(ctx context.Context, info settings, aborts uint64) error {
	if err := s.memory.buffer.overrun(info.number("master_repl_offset")); err != nil {
		s.memory.connects.Store(1)
		s.memory.abortsSeen.overruns++
		return err
	}
	if s.memory.abortsSeen.unexplained(aborts) {
		return errSnapshotAborted
	}
	if s.memory.connects.Load() < 2 {
		return nil
	}
	s.memory.connects.Store(1)
	// The cause is the first warning of the latest attempt that has one.
	const unknown = "see the logs of both servers"
	cause, first := unknown, true
	for line := range strings.Lines(s.host.LogTail(ctx, s.service(), s.path("logfile"), 40)) {
		if _, warning, ok := strings.Cut(line, " # "); ok && first {
			cause, first = strings.TrimSpace(warning), false
		}
		first = first || strings.Contains(line, "REPLICA sync started")
		if strings.Contains(line, " * REPLICAOF ") {
			cause = unknown // earlier warnings are about another primary
		}
	}
	return fmt.Errorf("the standby's copy has failed: %.500s", cause)
}

// compacting reports whether a complete append-only file is being rewritten. During the first rewrite, which creates
// it, new commands go to a temporary file instead. Prove does not rely on this distinction.
func (s *server) compacting(info settings) bool {
	return aofComplete(info.with(settings{"aof_rewrite_in_progress": "0"})) &&
		!dbhost.Exists(filepath.Join(s.aofDir(), "temp-"+s.aofName()+".incr"))
}

// createStandby starts an empty, unreachable server if the directory is still empty.
func (d *Driver) createStandby(ctx context.Context, p driver.Partition, source spec) error {
	empty, err := dbhost.Empty(p.Directory)
	if err != nil || !empty {
		return err
	}
	s := d.newServer(p)
	defer s.disconnect()
	s.memory.closeRelay()
	s.memory.final, s.memory.replicating = nil, false
	if s.account, err = dbhost.Lookup(source.User); err != nil {
		return err
	}
	if err := s.account.MakeDir(p.Directory); err != nil {
		return err
	}
	if err := s.copyPermissions(source); err != nil {
		return err
	}
	if err := s.inherit(ctx, source); err != nil {
		return err
	}
	if err := s.save(); err != nil {
		return err
	}
	if s.Unit != nil {
		return s.startInUnit(ctx)
	}
	binary, err := s.sameBinary(ctx)
	if err != nil {
		return err
	}
	if err := s.launch(ctx, binary); err != nil {
		return err
	}
	// This forgets the unit of a server that ran in the same directory before.
	return s.host.RememberUnit(ctx, s.Dir, s.process)
}

// copyPermissions gives the data directory the owner, mode and ACLs that it has on the source.
func (s *server) copyPermissions(source spec) error {
	if source.Root == nil || source.Root.Attrs == nil {
		return nil
	}
	own, err := fstree.DescribeRoot(s.partition.Directory)
	want := *source.Root
	if want.ModTime = own.ModTime; err == nil && !own.Equal(&want) {
		err = fstree.RestoreRoot(s.partition.Directory, want)
	}
	if err != nil {
		return fmt.Errorf("give the directory the source's owner and permissions: %w", err)
	}
	return nil
}

func (s *server) useLogin(ctx context.Context, login credentials) error {
	return s.client.set(ctx, settings{"masteruser": login.Login, "masterauth": login.Password})
}

// follow points the standby at a new relay. Redis replicates only over TCP, so the relay listens on loopback and
// admits no process but the standby.
func (s *server) follow(ctx context.Context, from driver.Upstream, login credentials) error {
	if err := s.useLogin(ctx, login); err != nil {
		return err
	}
	if err := s.useOneConnection(ctx); err != nil {
		return err
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	m, standby := s.memory, s.process
	m.connects.Store(0)
	m.buffer.add(sourceMark{})
	m.relay = dbhost.NewRelay(listener, from.Dial, func(conn net.Conn) bool {
		if !standby.Dialed(conn) {
			return false
		}
		m.connects.Add(1)
		return true
	})
	if err = s.client.run(ctx, "replicaof", "127.0.0.1", listener.Addr().(*net.TCPAddr).Port); err != nil {
		m.closeRelay()
	}
	return err
}

// rdbChannel makes Redis 8 copy over two connections. CONFIG GET shows it only by name, so it is not in the state.
const rdbChannel = "repl-rdb-channel"

// useOneConnection turns rdbChannel off until Prove, because copyFailure takes a second connection for a second copy.
func (s *server) useOneConnection(ctx context.Context) error {
	live, err := s.client.get(ctx, rdbChannel)
	if err != nil || live[rdbChannel] != "yes" {
		return err
	}
	s.memory.hadRDBChannel = true
	return s.client.set(ctx, settings{rdbChannel: "no"})
}

// Prove implements driver.Replicator. Invariant I5.
func (d *Driver) Prove(ctx context.Context, p driver.Partition, final driver.Final) error {
	m := d.lock(p)
	defer m.mu.Unlock()
	source, err := decodeSpec(final.Spec)
	if err != nil {
		return err
	}
	s, err := d.load(p)
	if err != nil {
		return err
	}
	defer s.disconnect()
	proof := fmt.Sprintf("%s:%d", final.History, final.Position)
	if s.Phase == proven && s.Proof == proof {
		return nil
	}
	if s.Phase != syncing {
		return fmt.Errorf("%s holds no standby of this cutover", p.Directory)
	}
	if err := s.connect(ctx); err != nil {
		return err
	}
	// Aborting a rewrite leaves a complete file complete. If it was the first one, the server schedules it again.
	if err := errors.Join(s.client.set(ctx, settings{"auto-aof-rewrite-percentage": "0"}),
		s.endChildren(ctx)); err != nil {
		return err
	}
	offset, since := "", time.Now()
	holdsFinal := func(info settings) (bool, error) {
		if info["master_repl_offset"] != offset {
			offset, since = info["master_repl_offset"], time.Now()
		}
		done, err := reached(info, final)
		if !done && err == nil && time.Since(since) > proofStall {
			err = fmt.Errorf("the standby has stalled at offset %s of %d", offset, final.Position)
		}
		return done, err
	}
	if _, err := s.client.await(ctx, "the standby to apply the last writes", holdsFinal); err != nil {
		return err
	}
	// Nothing can listen on port 0, so the server stays a read-only replica that never resynchronizes.
	if err := s.client.run(ctx, "replicaof", "127.0.0.1", 0); err != nil {
		return err
	}
	m.closeRelay()
	if m.hadRDBChannel {
		if err := s.client.set(ctx, settings{rdbChannel: "yes"}); err != nil {
			return err
		}
	}
	info, err := s.client.await(ctx, "the standby to detach", holdsFinal)
	if err != nil {
		return err
	}
	m.inventory = &inventory{
		Source: source.Counts, Standby: keyCountsOf(info),
		History: info["master_replid"], Offset: info.number("master_repl_offset"),
	}
	if !slices.Equal(s.Directives, source.State.Directives) {
		return errors.New("the source's modules or renamed commands have changed")
	}
	if err := s.applyChanges(ctx, source); err != nil {
		return fmt.Errorf("apply the configuration that changed during the move: %w", err)
	}
	if err := errors.Join(s.copyPermissions(source), s.syncAOF(), s.checkPorts()); err != nil {
		return err
	}
	s.Phase, s.Proof = proven, proof
	return s.save()
}

// reached reports whether a standby has written everything up to final to a complete append-only file. It returns an
// error if waiting cannot help.
func reached(info settings, final driver.Final) (bool, error) {
	offset := info.number("master_repl_offset")
	switch {
	case info["master_replid"] != final.History:
		return false, fmt.Errorf("the standby has replication ID %s, the source %s",
			info["master_replid"], final.History)
	case !aofComplete(info) || info["master_sync_in_progress"] != "0":
		return false, errors.New("the standby is resynchronizing, or its append-only file is incomplete")
	case offset < final.Position && info["master_link_status"] != "up":
		return false, fmt.Errorf("the standby lost its source at offset %d of %d", offset, final.Position)
	}
	return offset >= final.Position && info["aof_buffer_length"] == "0", nil
}

// applyChanges brings the standby's settings and users up to date with the source. After a refusal it still applies
// what it can.
func (s *server) applyChanges(ctx context.Context, source spec) error {
	directives := s.Directives
	if err := s.inherit(ctx, source); err != nil {
		return err
	}
	s.Directives = directives // they take effect only at a start
	live, err := s.client.get(ctx, "*")
	if err != nil {
		return err
	}
	changes := s.unlike(live)
	// Some settings must change together, such as a certificate and its key, but two names of one setting must not.
	if err = s.client.set(ctx, changes); refused(err, "") {
		var commands []command
		for name, value := range changes {
			commands = append(commands, configSet(settings{name: value}))
		}
		err = s.client.pipeline(ctx, commands...)
	}
	return errors.Join(err, s.applyUsers(ctx), s.updateConfig(), s.save())
}

// promote makes a proven standby writable and opens its ports. Both steps can be repeated.
func (s *server) promote(ctx context.Context) error {
	if err := s.client.run(ctx, "replicaof", "no", "one"); err != nil {
		return err
	}
	restored := settings{"masteruser": "", "masterauth": ""} // the state of an earlier release lacks them
	for name := range s.standbyOverrides() {
		restored[name] = s.Settings[name]
	}
	if err := s.client.set(ctx, restored); err != nil {
		return errors.Join(err, s.checkPorts())
	}
	s.Proof = ""
	return nil
}
