package postgresql

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"time"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/host/diskspace"
)

// Names in pg_stat_replication and pg_replication_slots.
const (
	standbyName = "naradctl-plane standby"
	backupName  = "naradctl-plane backup"
	slotPrefix  = "naradctl_plane_"
)

const (
	slotInterval = time.Second
	// A checkpoint that takes less than quickCheckpoint leaves little for the shutdown to write.
	quickCheckpoint = 100 * time.Millisecond
	maxCheckpoints  = 4
)

// StartReplication implements driver.Replicator.
func (d *Driver) StartReplication(ctx context.Context, p driver.Partition) ([]byte, error) {
	m := d.lock(p)
	defer m.mu.Unlock()
	s, err := d.connect(ctx, p)
	if err != nil {
		return nil, err
	}
	defer s.disconnect()
	if err := s.record(ctx); err != nil {
		return nil, err
	}
	if !m.slot.running() {
		holder, err := d.createSlot(ctx, p)
		if err != nil {
			return nil, fmt.Errorf("create a replication slot: %w", err)
		}
		m.slot = startTask(holder.holdSlot)
	}
	return s.encodeSpec(spec{})
}

// createSlot returns a session with a temporary slot that retains WAL for the standby. If the agent dies or hangs,
// the session ends and PostgreSQL drops the slot.
func (d *Driver) createSlot(ctx context.Context, p driver.Partition) (*server, error) {
	s, err := d.connect(ctx, p)
	if err != nil {
		return nil, err
	}
	_, err = s.conn.Exec(ctx, `select set_config('idle_session_timeout', '60s', false),
		pg_create_physical_replication_slot($1::text || pg_backend_pid(), true, true)`, slotPrefix)
	if err != nil {
		s.disconnect()
	}
	return s, err
}

// holdSlot advances the slot behind the standby until ctx ends. It never retains more WAL than the disk has free, so
// an absent standby takes at most half of the space and then has to start over.
func (s *server) holdSlot(ctx context.Context) error {
	defer s.disconnect()
	for backoff.Sleep(ctx, slotInterval) {
		space, err := diskspace.Measure(s.path(walDir))
		if err != nil {
			return err
		}
		_, err = s.conn.Exec(ctx, `
			select pg_replication_slot_advance(slot_name, greatest(restart_lsn,
				(select min(flush_lsn) from pg_stat_replication where application_name = $1),
				'0/0'::pg_lsn + greatest(0, pg_current_wal_flush_lsn() - '0/0' - $2::numeric)))
			from pg_replication_slots where active_pid = pg_backend_pid()`, standbyName, int64(space.Free))
		if err != nil {
			return err
		}
	}
	return nil
}

// StopReplication implements driver.Replicator.
func (d *Driver) StopReplication(_ context.Context, p driver.Partition) error {
	m := d.lock(p)
	defer m.mu.Unlock()
	m.slot.stop()
	return nil
}

// DialSource implements driver.Replicator.
func (d *Driver) DialSource(ctx context.Context, p driver.Partition) (net.Conn, error) {
	s, err := d.connect(ctx, p)
	if err != nil {
		return nil, err
	}
	defer s.disconnect()
	endpoint, err := s.findUpstream(ctx)
	if err != nil {
		return nil, err
	}
	return s.account.Dial(ctx, endpoint.Network, endpoint.Address)
}

// Position implements driver.Replicator.
func (d *Driver) Position(ctx context.Context, p driver.Partition) (position uint64, err error) {
	s, err := d.connect(ctx, p)
	if err != nil {
		return 0, err
	}
	defer s.disconnect()
	err = s.conn.QueryRow(ctx, `select pg_current_wal_flush_lsn() - '0/0'`).Scan(&position)
	return position, err
}

// PrepareCutover implements driver.Replicator. Each checkpoint writes only what changed during the previous one.
func (d *Driver) PrepareCutover(ctx context.Context, p driver.Partition) error {
	s, err := d.connect(ctx, p)
	if err != nil {
		return err
	}
	defer s.disconnect()
	for range maxCheckpoints {
		start := time.Now()
		if _, err := s.conn.Exec(ctx, "checkpoint"); err != nil || time.Since(start) < quickCheckpoint {
			return err
		}
	}
	return nil
}

// Cutover implements driver.Replicator.
func (d *Driver) Cutover(ctx context.Context, p driver.Partition) (final driver.Final, err error) {
	m := d.lock(p)
	defer m.mu.Unlock()
	if m.final != nil {
		return *m.final, nil
	}
	s, err := d.connect(ctx, p)
	if err != nil {
		return final, err
	}
	defer s.disconnect()
	if err := s.record(ctx); err != nil {
		return final, err
	}
	var streaming bool
	err = s.conn.QueryRow(ctx, `select exists(select from pg_stat_replication where application_name = $1)`,
		standbyName).Scan(&streaming)
	if err != nil || !streaming {
		return final, errors.Join(errors.New("the standby is no longer connected"), err)
	}
	if err := s.shutDown(ctx); err != nil {
		return final, err
	}
	control, err := s.readControl(ctx)
	if err != nil {
		return final, err
	}
	if !control.clean {
		return final, errors.New("the source did not shut down cleanly, so its last position is unknown")
	}
	if err := s.readConfig(); err != nil {
		return final, err
	}
	// A standby reports the end of the last record that it has replayed. The shutdown checkpoint is the last record, so
	// any position beyond its start proves that the standby has replayed everything.
	final = driver.Final{Position: control.checkpoint + 1, History: control.history, Fallback: s.unreplicated()}
	if final.Spec, err = s.encodeSpec(spec{}); err == nil {
		m.final = &final
	}
	return final, err
}

// unreplicated repeats the checks of Offer on the files, now that nothing can change them.
func (s *server) unreplicated() string {
	if slots := s.slots(); len(slots) > 0 {
		return fmt.Sprintf("replication slot %s would be lost", slots[0])
	}
	if s.Settings["archive_mode"] != "off" && len(s.unarchived()) > 0 {
		return "some WAL has not been archived, so the archive would have a gap"
	}
	for _, path := range s.glob("pg_tblspc/*") {
		if target, err := os.Readlink(s.path(path)); err == nil {
			return "a tablespace was created in " + target
		}
	}
	return s.unloggedFiles()
}
