package postgresql

import (
	"cmp"
	"context"
	"errors"
	"net"
	"os"
	"time"

	"github.com/naradctl/naradctl-plane/driver"
)

// Names in pg_stat_replication and pg_replication_slots.
const (
	standbyName = "naradctl-plane standby"
	backupName  = "naradctl-plane backup"
	slotPrefix  = "naradctl_plane_"
)

const (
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
	m.archive.drained.Store(false)
	if !m.slot.running() || m.slotOn != s.process {
		m.slot.stop()
		if m.slot, err = s.forTask().retainWAL(ctx); err != nil {
			return nil, err
		}
		m.slotOn = s.process
	}
	return s.encodeSpec(spec{Versions: readVersions(ctx, s.Bin)})
}

// StopReplication implements driver.Replicator.
func (d *Driver) StopReplication(_ context.Context, p driver.Partition) error {
	m := d.lock(p)
	defer m.mu.Unlock()
	m.slot.stop()
	return m.archive.resume()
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

// PrepareCutover implements driver.Replicator.
func (d *Driver) PrepareCutover(ctx context.Context, p driver.Partition) error {
	s, err := d.connect(ctx, p)
	if err != nil {
		return err
	}
	defer s.disconnect()
	if err := s.awaitArchiver(ctx); err != nil {
		return err
	}
	if err := s.checkpointForSlots(ctx); err != nil {
		return err
	}
	if err := s.checkpoint(ctx); err != nil {
		return err
	}
	// The hold comes last: a long checkpoint would outlast it, or let the backlog grow beyond what a standby keeps.
	if err := s.awaitArchiver(ctx); err != nil {
		return err
	}
	version, err := s.standbyProtocol(ctx)
	if err != nil || version < protocol {
		return err
	}
	return s.holdArchiver(ctx, stalledGrace)
}

// checkpoint leaves little for the shutdown to write. Each round writes only what changed during the previous one.
func (s *server) checkpoint(ctx context.Context) error {
	for range maxCheckpoints {
		if err := s.checkSpace(); err != nil {
			return err
		}
		start := time.Now()
		if _, err := s.conn.Exec(ctx, "checkpoint"); err != nil || time.Since(start) < quickCheckpoint {
			return err
		}
	}
	return nil
}

// standbyProtocol returns the protocol of the connected standby's driver, or zero if no standby is connected. Nothing
// but the name of its connection reaches the source.
func (s *server) standbyProtocol(ctx context.Context) (version int, err error) {
	err = s.conn.QueryRow(ctx, `select coalesce(min(case application_name when $1 then 1 else $2::int end), 0)
		from pg_stat_replication where starts_with(application_name, $1)`, standbyName, protocol).Scan(&version)
	return version, err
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
	if err := cmp.Or(s.checkSpace(), s.record(ctx)); err != nil {
		return final, err
	}
	version, err := s.standbyProtocol(ctx)
	if err != nil || version == 0 {
		return final, errors.Join(errors.New("the standby is no longer connected"), err)
	}
	if version >= protocol {
		if err := s.checkUserFiles(ctx); err != nil {
			return final, err
		}
		if err := s.handOverArchiving(ctx); err != nil {
			return final, err
		}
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
	unarchived, gap := s.leftToArchive(version >= protocol)
	final.Fallback = cmp.Or(final.Fallback, gap)
	slots := s.cutoverSlots(&final)
	if final.Spec, err = s.encodeSpec(spec{Slots: slots, Unarchived: unarchived}); err == nil {
		m.final = &final
	}
	return final, err
}

// unreplicated returns why the standby would lack data of the stopped source, or "". It repeats Offer's checks for
// external tablespaces and unlogged relations, now that the files cannot change.
func (s *server) unreplicated() string {
	for _, path := range s.glob("pg_tblspc/*") {
		if target, err := os.Readlink(s.path(path)); err == nil {
			return "a tablespace was created in " + target
		}
	}
	return s.unloggedFiles()
}
