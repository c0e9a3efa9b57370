package postgresql

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/host/diskspace"
)

// During a move the source retains WAL and catalog rows for the standby. It uses only temporary slots: if the agent
// dies or hangs, their sessions end and PostgreSQL drops them.

const (
	holdInterval = 500 * time.Millisecond
	// pinInterval is how often a catalogPin moves. It stays one to two intervals behind the slots.
	pinInterval = 5 * time.Second
)

// retainWAL creates the slot that retains WAL for the standby, and returns the task that holds it.
func (s *server) retainWAL(ctx context.Context) (*task, error) {
	if err := s.createSlot(ctx); err != nil {
		s.disconnect()
		return nil, fmt.Errorf("create a replication slot: %w", err)
	}
	return startTask(s.holdSlot), nil
}

// createSlot opens a session with a temporary slot. The slot begins at the last checkpoint. If that checkpoint is too
// old for max_slot_wal_keep_size, the base backup's own checkpoint would invalidate the slot, so createSlot advances
// the slot.
func (s *server) createSlot(ctx context.Context) error {
	if err := s.connect(ctx); err != nil {
		return err
	}
	var limit int64
	err := s.conn.QueryRow(ctx, `select pg_size_bytes(current_setting('max_slot_wal_keep_size'))
		from set_config('idle_session_timeout', '60s', false),
			pg_create_physical_replication_slot($1::text || pg_backend_pid(), true, true)`, slotPrefix).Scan(&limit)
	if err != nil || limit < 0 {
		return err
	}
	return s.releaseWAL(ctx, limit/2)
}

// holdSlot advances the slot until ctx or the server ends, and creates it again if its session is terminated. It never
// retains more WAL than the disk has free, so an absent or slow standby takes at most half of the space and then has
// to start over.
func (s *server) holdSlot(ctx context.Context) error {
	defer s.disconnect()
	var pin catalogPin
	defer pin.release()
	for backoff.Sleep(ctx, holdInterval) && s.process.Alive() {
		space, err := diskspace.Measure(s.path(walDir))
		if err == nil && s.conn == nil {
			err = s.createSlot(ctx)
		}
		if err == nil {
			err = s.releaseWAL(ctx, int64(space.Free))
		}
		if err != nil {
			s.disconnect()
			pin.release()
		} else if s.number("server_version_num") >= 160000 && pin.move(ctx, s) != nil {
			pin.release()
		}
	}
	return nil
}

// releaseWAL advances the slot to what the destination has received, and so that it retains at most limit bytes. The
// stream of a base backup reports only what it has written. The standby resumes it at the last complete record, which
// may begin in the previous segment.
func (s *server) releaseWAL(ctx context.Context, limit int64) error {
	_, err := s.conn.Exec(ctx, `
		select pg_replication_slot_advance(slot_name, greatest(restart_lsn,
			(select min(case application_name
					when $2 then write_lsn - pg_size_bytes(current_setting('wal_segment_size')) else flush_lsn end)
				from pg_stat_replication where starts_with(application_name, $1) or application_name = $2),
			'0/0'::pg_lsn + greatest(0, pg_current_wal_flush_lsn() - '0/0' - $3::numeric)))
		from pg_replication_slots where active_pid = pg_backend_pid()`, standbyName, backupName, limit)
	return err
}

// catalogPin delays the removal of catalog rows until the standby's copies of logical slots have advanced. From version
// 16, replaying such a removal invalidates a copy, and replacing that takes a restart of the standby. The pin is two
// temporary copies of the oldest slot, which are renewed in turn. No guarantee depends on it.
type catalogPin struct {
	// conn is separate because an error drops all temporary slots of a session.
	conn  *pgx.Conn
	moved time.Time
	turn  int
}

func (p *catalogPin) move(ctx context.Context, s *server) error {
	if time.Since(p.moved) < pinInterval {
		return nil
	}
	p.moved, p.turn = time.Now(), 1-p.turn
	oldest, err := column(ctx, s.conn, `select slot_name::text from pg_replication_slots
		where not temporary and confirmed_flush_lsn is not null and wal_status <> 'lost' and conflicting is not true
		order by age(catalog_xmin) desc limit 1`)
	if err != nil || len(oldest) == 0 {
		p.release()
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, pinInterval)
	defer cancel()
	if p.conn == nil {
		if p.conn, err = s.dial(ctx, s.route); err != nil {
			return err
		}
	}
	name := fmt.Sprintf("%s%d_%d", slotPrefix, p.conn.PgConn().PID(), p.turn)
	_, err = p.conn.Exec(ctx, `select set_config('idle_session_timeout', '60s', false),
		(select pg_drop_replication_slot(slot_name) from pg_replication_slots where slot_name = $1)`, name)
	if err != nil {
		return err
	}
	// The last free slot is left to the operator.
	_, err = p.conn.Exec(ctx, `select pg_copy_logical_replication_slot($1, $2, true, 'pgoutput')
		where (select count(*) from pg_replication_slots) + 2 <= current_setting('max_replication_slots')::int`,
		oldest[0], name)
	return err
}

func (p *catalogPin) release() {
	if p.conn != nil {
		closeConn(p.conn)
		p.conn = nil
	}
}
