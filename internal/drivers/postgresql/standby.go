package postgresql

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/destroy"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
)

const (
	standbySignal = "standby.signal"
	// relayPort only names the relay's Unix socket.
	relayPort = 1
	// stallTime is how long a standby may neither stream nor replay although its source is reachable.
	stallTime = 30 * time.Second
	// receiverProbation is how long a WAL receiver must last before it counts as streaming for stallTime.
	receiverProbation = 5 * time.Second
	// replayStallTime replaces stallTime during a cutover, when clients are waiting.
	replayStallTime = 5 * time.Second
	promoteInterval = 5 * time.Millisecond
)

func (s *server) passFile() string { return filepath.Join(s.runDir(), "pgpass") }

// conninfo points at the relay. The sender's timeout frees the source from a standby that hangs.
func (s *server) conninfo(name string) string {
	const options = "-c wal_sender_timeout=60s -c idle_session_timeout=0"
	return fmt.Sprintf("host=%s port=%d user=%s passfile=%s application_name=%s options=%s",
		quote(s.runDir()), relayPort, quote(s.Login), quote(s.passFile()), quote(name), quote(options))
}

// standbySettings returns the settings that a server has only until its promotion.
func (s *server) standbySettings() settings {
	name := standbyName
	if s.Protocol >= protocol {
		name = fmt.Sprint(standbyName, " ", protocol)
	}
	values := settings{"primary_conninfo": s.conninfo(name), "hot_standby": "on", "fsync": "on",
		"wal_retrieve_retry_interval": "500ms", "wal_receiver_status_interval": "1s"}
	s.slotSettings(values)
	if s.Collation.Changed != 0 {
		values["max_standby_streaming_delay"] = "-1" // replay would cancel every long check of an index
	}
	if s.Settings["archive_mode"] != "off" {
		megabytes := max(s.number("wal_keep_size"), retainedSegments*s.number("wal_segment_size")>>20)
		values["wal_keep_size"] = fmt.Sprint(megabytes)
	}
	return values
}

// standbyConfig returns the configuration files of a standby. Only the driver can log in to it. Settings that await a
// restart of the source keep their running values, and await a restart after the move too.
func (s *server) standbyConfig() map[string][]byte {
	values := settings{}
	maps.Copy(values, s.Pending)
	// A setting that disappears from the files at the promotion would count as awaiting a restart.
	configured := s.configured()
	for _, name := range standbyLimits {
		if configured[name] != "" {
			values[name] = s.Settings[name]
		}
	}
	maps.Copy(values, s.standbySettings())
	if configured["hot_standby"] == "" {
		delete(values, "hot_standby")
	}
	return map[string][]byte{
		mainFile: override(s.Files[mainFile], recoverySettings, nil),
		autoFile: override(s.Files[autoFile], recoverySettings, values),
		hbaFile: []byte("# This is the standby of a move. Promotion restores the source's rules.\n" +
			driverRule(s.Login)),
		identFile: slices.Concat(s.Files[identFile], []byte(driverMap(s.account.Name, s.Login))),
	}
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
	if m.relay != nil {
		if err := m.relay.Update(from.Dial); err != nil {
			m.active = time.Now()
			return status, fmt.Errorf("connect the standby to its source: %w", err)
		}
	}
	if m.backup.running() {
		status.Position = m.verification.Load().progress()
		return status, nil
	}
	if finished := m.backup; finished != nil {
		if m.backup = nil; finished.err != nil {
			return status, finished.err
		}
	}
	empty, err := dbhost.Empty(p.Directory)
	if err != nil {
		return status, err
	}
	if empty {
		return status, d.newServer(p).startBackup(ctx, from, source)
	}
	s, err := d.load(p)
	if err != nil || s.Phase != syncing {
		return driver.StandbyStatus{Lost: "the base backup was interrupted, or the standby is detached"}, nil
	}
	defer s.keepSession()
	if m.relay == nil {
		if err := s.openRelay(from, source); err != nil {
			return status, err
		}
	}
	return s.standbyWithSlots(ctx)
}

func (s *server) openRelay(from driver.Upstream, source spec) error {
	run, err := s.account.MakeRunDir(s.partition.Directory)
	if err != nil {
		return err
	}
	password := strings.NewReplacer(`\`, `\\`, ":", `\:`).Replace(source.Password)
	if err := s.account.WriteFile(s.passFile(), []byte("*:*:*:*:"+password+"\n")); err != nil {
		return err
	}
	var listener net.Listener
	err = s.account.Do(func() (err error) {
		if err = destroy.RemoveAll(socketPath(run, relayPort), standbyHelper); err == nil {
			listener, err = net.Listen("unix", socketPath(run, relayPort))
		}
		return err
	})
	if err == nil {
		s.memory.relay, s.memory.active = dbhost.NewRelay(listener, from.Dial, nil), time.Now()
	}
	return err
}

// checkOpens returns an error if a standby streams, but has refused connections for stallTime. The error does not halt
// the move, because the cause is an open transaction on the source, which will end.
func (m *instance) checkOpens() error {
	if m.closedSince.IsZero() || !m.relay.Connected() {
		m.closedSince = time.Now()
	}
	if time.Since(m.closedSince) < stallTime {
		return nil
	}
	return cluster.Unavailable(cluster.CauseStarting, "the standby streams but accepts no connections, as it does "+
		"while the source has an open transaction with over 64 subtransactions: wait for the oldest backend_xid in "+
		"pg_stat_activity to end")
}

func (s *server) standbyStatus(ctx context.Context) (status driver.StandbyStatus, err error) {
	const maxStarts = 3
	m := s.memory
	if !s.running() {
		if m.starts == maxStarts {
			return driver.StandbyStatus{Lost: s.host.Exited(ctx, s.service(), "").Error()}, nil
		}
		m.starts++
		m.closedSince = time.Time{}
		if err := s.start(ctx); err != nil {
			return status, err
		}
	}
	if connected, err := s.tryConnect(ctx); !connected {
		m.active = time.Now()
		return status, cmp.Or(err, m.checkOpens())
	}
	m.closedSince = time.Time{}
	progress, err := s.replayProgress(ctx)
	if errors.Is(err, errPromoted) {
		return driver.StandbyStatus{Lost: err.Error()}, nil
	}
	if err != nil {
		return status, err
	}
	if m.stalled(progress, time.Now()) || progress.paused {
		status.Lost = "the standby cannot continue: the source has removed WAL that it needs, or raised its limits"
	}
	status.Ready, status.Position = progress.streaming, progress.replayed
	return status, nil
}

// stalled records a standby's progress, and reports whether the standby has neither streamed nor replayed for
// stallTime. A WAL receiver reports "streaming" before the source has accepted the requested position, and is restarted
// if that WAL is gone. Streaming therefore counts as progress only after receiverProbation.
func (m *instance) stalled(p progress, now time.Time) bool {
	if p.receiver != m.receiver {
		m.receiver, m.receiverSince = p.receiver, now
	}
	if p.streaming && now.Sub(m.receiverSince) >= receiverProbation || p.replayed != m.replayed {
		m.replayed, m.active = p.replayed, now
	}
	return !p.streaming && now.Sub(m.active) > stallTime
}

type progress struct {
	replayed          uint64
	history           string
	streaming, paused bool
	// receiver is the process ID of the WAL receiver while it is streaming.
	receiver int32
}

var errPromoted = errors.New("the standby was promoted outside the move")

func (s *server) replayProgress(ctx context.Context) (p progress, err error) {
	err = s.conn.QueryRow(ctx, `select pg_last_wal_replay_lsn() - '0/0',
			(pg_control_system()).system_identifier || '/' || (pg_control_checkpoint()).timeline_id,
			coalesce((select pid from pg_stat_wal_receiver where status = 'streaming'), 0),
			pg_is_wal_replay_paused()
		where pg_is_in_recovery()`).Scan(&p.replayed, &p.history, &p.receiver, &p.paused)
	p.streaming = p.receiver != 0
	if errors.Is(err, pgx.ErrNoRows) {
		err = errPromoted
	}
	return p, err
}

// Prove implements driver.Replicator. Invariant I5: a standby replays only WAL that it has flushed to disk.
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
	defer s.keepSession()
	m.slots.follower.stop() // its queries can hold up replay
	m.checks.reset()
	final.History = strings.TrimSuffix(final.History, slotHistory)
	proof := fmt.Sprintf("%s:%d", final.History, final.Position)
	if s.Phase == proven && s.Proof == proof {
		return nil
	}
	if s.Phase != syncing {
		return fmt.Errorf("%s holds no standby of this cutover", p.Directory)
	}
	if err := s.resumeSession(ctx); err != nil {
		return err
	}
	if err := s.awaitReplay(ctx, final); err != nil {
		return err
	}
	// The relay is the standby's only way to its source, and is never opened for a proven standby.
	m.reset()
	if err := s.proveSlots(ctx, final, source.Slots); err != nil {
		return err
	}
	before := s.state
	s.state = source.State
	s.Collation = before.Collation
	s.relocate(ctx)
	for _, name := range []string{"port", "listen_addresses", "shared_preload_libraries", "wal_level", "archive_mode"} {
		if s.Settings[name] != before.Settings[name] {
			return fmt.Errorf("the source was restarted with a different %s during the move", name)
		}
	}
	if err := s.takeOverArchiving(source.Unarchived, final.Position); err != nil {
		return err
	}
	s.Bin, s.Phase, s.Proof, s.Timelines = before.Bin, proven, proof, before.Timelines
	return s.save()
}

func (s *server) awaitReplay(ctx context.Context, final driver.Final) error {
	last, advanced := uint64(0), time.Now()
	return dbhost.Poll(ctx, "the standby to replay the shutdown checkpoint", func() (bool, error) {
		now, err := s.replayProgress(ctx)
		switch {
		case err != nil:
			return false, err
		case now.history != final.History:
			return false, fmt.Errorf("the standby has system and timeline %s, the source %s",
				now.history, final.History)
		case now.replayed != last:
			last, advanced = now.replayed, time.Now()
		case time.Since(advanced) > replayStallTime:
			return false, fmt.Errorf("the standby stopped %d bytes before the shutdown checkpoint", final.Position-last)
		}
		return last >= final.Position, nil
	})
}

// promote ends recovery and then admits clients. Every step can be repeated.
func (s *server) promote(ctx context.Context) error {
	if err := s.reserveTimelines(); err != nil {
		return err
	}
	var requested time.Time
	err := dbhost.Poll(ctx, "the standby to be promoted", func() (bool, error) {
		var recovering bool
		if err := s.conn.QueryRow(ctx, `select pg_is_in_recovery()`).Scan(&recovering); err != nil || !recovering {
			return true, err
		}
		// Repeating the request wakes a standby that is waiting to reconnect to its source.
		if time.Since(requested) < promoteInterval {
			return false, nil
		}
		requested = time.Now()
		if _, err := s.conn.Exec(ctx, `select pg_promote(false)`); !hasCode(err, codeWrongState) {
			return false, err
		}
		return false, nil
	})
	if err != nil {
		return err
	}
	if err := s.notePromotion(ctx); err != nil {
		return err
	}
	if err := s.applyConfig(false); err != nil {
		return err
	}
	if err := s.process.Signal(syscall.SIGHUP); err != nil {
		return err
	}
	s.Phase, s.Proof, s.Timelines = serving, "", nil
	return errors.Join(s.account.Remove(s.path("promote"), standbyHelper),
		s.account.Remove(s.passFile(), standbyHelper), s.save())
}
