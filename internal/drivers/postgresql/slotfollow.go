package postgresql

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/backoff"
)

const (
	// followInterval is how often the destination reads the source's slots, and idleInterval the same if it has none.
	followInterval = 250 * time.Millisecond
	idleInterval   = time.Second
	// followTimeout bounds a round, which may read much WAL.
	followTimeout = 5 * time.Minute
	// maxFollowFailure is how long copies may fail to advance, and so retain WAL, before they are replaced.
	maxFollowFailure = 10 * time.Minute
)

// slotState is the destination's progress with the copies of slots. A task writes its field before it ends, and others
// read it only afterwards.
type slotState struct {
	// installed is set by installSlots, and permits one start of the standby.
	installed bool
	// follower runs followSlots. It ends when the copies must be replaced, and sets restartAt.
	follower *task
	// restartAt is the position at which the standby is restarted. Waiting for it ensures progress between restarts.
	restartAt uint64
}

// slotSettings adds the settings with which a standby keeps its copies of slots without affecting the source.
func (s *server) slotSettings(values settings) {
	// Feedback would hold back the source's vacuum with the horizons of the copies, which are older.
	values["hot_standby_feedback"] = "off"
	// Only the source decides when a slot is invalid.
	values["max_slot_wal_keep_size"] = "-1"
	if s.number("server_version_num") >= 180000 {
		values["idle_replication_slot_timeout"] = "0"
	}
	// Advancing a logical slot is a query, which replay would cancel. The proof cancels it instead.
	values["max_standby_streaming_delay"] = "30s"
}

// standbyWithSlots is standbyStatus for a standby that starts with the source's slots and keeps them current. It is not
// ready while they have to be replaced.
func (s *server) standbyWithSlots(ctx context.Context) (status driver.StandbyStatus, err error) {
	m := s.memory
	if !s.running() {
		if !m.slots.installed {
			s.startInstall()
			return status, nil
		}
		m.slots.installed, m.active = false, time.Now()
	}
	if status, err = s.standbyStatus(ctx); err != nil || status.Lost != "" || s.conn == nil {
		return status, err
	}
	switch {
	case m.slots.follower == nil:
		m.slots.follower = startTask(s.forTask().followSlots)
	case !m.slots.follower.running():
		status.Ready = false
		if status.Position >= m.slots.restartAt {
			m.starts = 0 // a planned restart is not a failure
			s.disconnect()
			s.startInstall()
		}
	}
	return status, nil
}

// startInstall runs installSlots as a part of the initial copy.
func (s *server) startInstall() {
	s.memory.slots.follower.stop()
	s.memory.slots = slotState{}
	s.memory.backup = startTask(s.forTask().installSlots)
}

// forTask returns a copy of the server without its connection.
func (s *server) forTask() *server {
	clone := *s
	clone.conn = nil
	return &clone
}

// followSlots advances the standby's slots until a slot must be replaced. A failure only causes a delay, because the
// proof does not rely on followSlots.
func (s *server) followSlots(ctx context.Context) error {
	var source upstream
	disconnect := func() {
		if s.disconnect(); source.conn != nil {
			closeConn(source.conn)
		}
		source.conn = nil
	}
	defer disconnect()
	followed := time.Now()
	round := func() (wait time.Duration, replace bool, err error) {
		ctx, cancel := context.WithTimeout(ctx, followTimeout)
		defer cancel()
		if source.conn == nil {
			if source, err = s.connectUpstream(ctx); err != nil {
				return 0, false, err
			}
		}
		originals, position, err := source.slots(ctx)
		if err != nil {
			return 0, false, err
		}
		s.memory.slots.restartAt = position
		start := time.Now()
		if replace, err = s.followOnce(ctx, originals); err != nil {
			return 0, time.Since(followed) > maxFollowFailure, err
		}
		if followed = time.Now(); len(originals) == 0 {
			return idleInterval, replace, nil
		}
		// An advance can hold up replay, so it gets at most a fifth of the time.
		return max(followInterval, 4*time.Since(start)), replace, nil
	}
	for {
		wait, replace, err := round()
		if replace {
			return nil
		}
		if err != nil {
			disconnect()
			wait = 5 * idleInterval
		}
		if !backoff.Sleep(ctx, wait) {
			return ctx.Err()
		}
	}
}

// followOnce drops and advances copies, and reports whether any must be replaced.
func (s *server) followOnce(ctx context.Context, originals map[string]slot) (replace bool, err error) {
	copies, replayed, err := s.slotCopies(ctx)
	if err != nil {
		return false, err
	}
	for name, original := range originals {
		if c, exists := copies[name]; !exists || !c.canFollow(original) {
			return true, nil
		}
	}
	for name, c := range copies {
		original, exists := originals[name]
		target := min(original.position(), replayed)
		if !exists {
			err = errors.Join(err, s.dropSlot(ctx, name))
		} else if c.retainsWAL() && c.livePosition < target {
			err = errors.Join(err, s.advanceSlot(ctx, c, target, original.restart))
		}
	}
	return false, err
}

// slotCopies returns the standby's persistent slots and replay position. Without slots, the position is zero.
func (s *server) slotCopies(ctx context.Context) (copies map[string]slotCopy, replayed uint64, err error) {
	saved, err := s.savedSlots()
	if err != nil || len(saved) == 0 {
		return nil, 0, err
	}
	if s.conn == nil {
		if err := s.connect(ctx); err != nil {
			return nil, 0, err
		}
	}
	rows, _ := s.conn.Query(ctx, `select slot_name::text, coalesce(database::text, ''),
			coalesce(confirmed_flush_lsn, restart_lsn, '0/0') - '0/0', coalesce(restart_lsn, '0/0') - '0/0',
			pg_last_wal_replay_lsn() - '0/0'
		from pg_replication_slots`)
	copies = map[string]slotCopy{}
	var name string
	var c slotCopy
	fields := []any{&name, &c.databaseName, &c.livePosition, &c.liveRestart, &replayed}
	_, err = pgx.ForEachRow(rows, fields, func() error {
		var persistent bool
		if c.slot, persistent = saved[name]; persistent {
			copies[name] = c
		}
		return nil
	})
	return copies, replayed, err
}

func (s *server) dropSlot(ctx context.Context, name string) error {
	_, err := s.conn.Exec(ctx, `select pg_drop_replication_slot($1)`, name)
	return err
}

// advanceSlot advances the copy of a replication slot to target. PostgreSQL moves a logical slot's restart position by
// only one step per call, so a second call follows if the position is still before wantRestart.
func (s *server) advanceSlot(ctx context.Context, c slotCopy, target, wantRestart uint64) error {
	// Before version 17, a logical slot can be advanced only from its own database. A session of its own also keeps the
	// server's connection usable if ctx ends.
	r := *s.memory.route.Load()
	if c.logical() {
		r.database = c.databaseName
	}
	conn, err := s.dial(ctx, r)
	if err != nil {
		return err
	}
	defer closeConn(conn)
	_, err = conn.Exec(ctx, `select pg_replication_slot_advance($1, $2)`, c.name, formatLSN(target))
	if err != nil || !c.logical() || wantRestart == 0 {
		return err
	}
	_, err = conn.Exec(ctx, `select pg_replication_slot_advance(slot_name, confirmed_flush_lsn)
		from pg_replication_slots where slot_name = $1 and restart_lsn < $2`, c.name, formatLSN(wantRestart))
	return err
}
