package postgresql

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/drivers/contract"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
)

const (
	// An interrupted check is tried checkTries times in a row, and again after checkRetryDelay.
	checkTries      = 3
	checkTryPause   = 200 * time.Millisecond
	checkRetryDelay = 30 * time.Second
	// briefCheck is how long Compare waits for a check before it leaves the waiting to the agent.
	briefCheck = 2 * time.Second
	// replayWait is how long Compare waits for the standby to reach the offer's position.
	replayWait = 10 * time.Second
	// codeCorrupt is the class of data_corrupted and index_corrupted.
	codeCorrupt = "XX"

	onlyTableScans = "set enable_seqscan = on; set enable_indexscan = off; set enable_indexonlyscan = off"
	onlyIndexScans = "set enable_seqscan = off; set enable_indexscan = on; set enable_indexonlyscan = on"
)

var errDuplicates = errors.New("its table has keys that are now equal")

// indexChecks is the progress of the index checks on a standby, or on the promoted server. A running task owns results
// and outcome.
type indexChecks struct {
	task    *task
	results map[indexID]indexResult
	// activity describes the running check.
	activity atomic.Pointer[string]

	// The remaining fields are used after the promotion.
	outcome    collationChange
	began, due time.Time
	report     atomic.Pointer[collationReport]
}

type indexResult struct {
	err error
	at  time.Time
}

// invalid reports whether the check ran to a negative result, instead of being interrupted.
func (r indexResult) invalid() bool {
	return hasCode(r.err, codeCorrupt) || errors.Is(r.err, errDuplicates) || errors.Is(r.err, errUnreachable)
}

func (r indexResult) message() string {
	if pgErr, ok := errors.AsType[*pgconn.PgError](r.err); ok {
		return pgErr.Message // the detail may quote a user's data
	}
	return r.err.Error()
}

// reset stops the running check and discards all results, because a result covers only the rows that were checked.
func (c *indexChecks) reset() {
	c.task.stop()
	c.task, c.results, c.began, c.due = nil, nil, time.Time{}, time.Time{}
	c.report.Store(nil)
}

// pending returns the indexes that have no result, or whose interrupted check is due again.
func (c *indexChecks) pending(indexes []index) []index {
	return slices.DeleteFunc(slices.Clone(indexes), func(i index) bool {
		r, known := c.results[i.indexID]
		return known && (r.err == nil || r.invalid() || time.Since(r.at) < checkRetryDelay)
	})
}

// failed returns the indexes whose latest check has not passed.
func (c *indexChecks) failed(indexes []index) []index {
	return slices.DeleteFunc(slices.Clone(indexes), func(i index) bool { return c.results[i.indexID].err == nil })
}

// Checking implements contract.Libraries.
func (d *Driver) Checking(dir string) string {
	if text := d.instances.Get(dir).checks.activity.Load(); text != nil {
		return *text
	}
	return ""
}

// checkIndexes records a result for each index, one at a time, and calls failed after each that does not pass.
func (s *server) checkIndexes(ctx context.Context, indexes []index, changed libraries, failed func()) error {
	c := &s.memory.checks
	defer c.activity.Store(nil)
	defer s.disconnect()
	if c.results == nil {
		c.results = map[indexID]indexResult{}
	}
	for n, i := range indexes {
		c.activity.Store(new(fmt.Sprintf("amcheck reads %s in database %s (%d of %d), because the version of %s "+
			"differs", i.name, i.database, n+1, len(indexes), changed)))
		var r indexResult
		for try := 1; ; try++ {
			if r.err = s.checkIndex(ctx, i, changed); r.err == nil || r.invalid() {
				break
			}
			if s.disconnect(); try == checkTries || !backoff.Sleep(ctx, checkTryPause) {
				break
			}
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
		r.at = time.Now()
		if c.results[i.indexID] = r; r.err != nil {
			failed()
		}
	}
	return nil
}

// checkIndex verifies the order of an index, and that it has an entry for every row.
func (s *server) checkIndex(ctx context.Context, i index, changed libraries) error {
	if s.conn == nil || s.conn.Config().Database != i.database {
		s.disconnect()
		conn, err := s.dial(ctx, loginMethod{s.route.endpoint, s.route.login, i.database})
		if err != nil {
			return err
		}
		s.conn = conn
		_, err = conn.Exec(ctx, `set lock_timeout = '30s'; set enable_bitmapscan = off; set jit = off`)
		if err != nil {
			return err
		}
	}
	check := fmt.Sprintf("select %s.bt_index_check(%d::oid::regclass, true)", i.amcheck, i.oid)
	if _, err := s.conn.Exec(ctx, check); err != nil {
		return err
	}
	if i.equality&changed != 0 {
		if err := findDuplicates(ctx, s.conn, i.oid); err != nil {
			return err
		}
	}
	if i.order&changed == 0 {
		return nil
	}
	return findUnreachable(ctx, s.conn, i.oid)
}

// findDuplicates searches the table of a unique index. amcheck accepts keys that have become equal if their rows happen
// to be in physical order.
func findDuplicates(ctx context.Context, conn *pgx.Conn, index uint32) error {
	if _, err := conn.Exec(ctx, onlyTableScans); err != nil { // the search must not trust the index
		return err
	}
	var query string
	err := conn.QueryRow(ctx, `
		select format('select exists(select from only %s where (%s) and (%L or num_nulls(%s) = 0) group by %4$s
				having count(*) > 1)', indrelid::regclass, coalesce(pg_get_expr(indpred, indrelid), 'true'),
			coalesce(to_jsonb(i) ->> 'indnullsnotdistinct', 'false'),
			(select string_agg(concat('(', pg_get_indexdef(indexrelid, k + 1, false), ')',
					' collate ' || nullif(indcollation[k], 0)::regcollation), ', ')
				from generate_series(0, indnkeyatts - 1) k))
		from pg_index i where indexrelid = `+fmt.Sprint(index)).Scan(&query)
	if err != nil {
		return err
	}
	var found bool
	if err := conn.QueryRow(ctx, query).Scan(&found); err != nil || !found {
		return err
	}
	return errDuplicates
}

// checkLibraryMismatch reads the standby's catalogs as of the offer, and returns the blockers that result from this
// host's different collation libraries. While indexes are being checked it returns an error, and Checking describes the
// progress.
func (s *server) checkLibraryMismatch(
	ctx context.Context, cross libraryMismatch, position uint64,
) ([]contract.Difference, error) {
	if cross.changed == 0 {
		return nil, nil
	}
	c := &s.memory.checks
	busy := fmt.Errorf("the standby checks its indexes before the freeze, because the move goes %s", cross)
	if c.task.running() {
		return nil, busy
	}
	replayCtx, cancel := context.WithTimeout(ctx, replayWait)
	defer cancel()
	if err := dbhost.Poll(replayCtx, "the standby to replay the source's catalogs", func() (bool, error) {
		now, err := s.replayProgress(ctx)
		return now.replayed >= position, err
	}); err != nil {
		return nil, err
	}
	found, err := s.survey(ctx, 0)
	if err != nil {
		return nil, err
	}
	if blockers := describeObstacles(found.Obstacles, cross.changed); blockers != nil {
		return contract.Fixable(blockers...), nil
	}
	indexes := found.checkable(cross.changed)
	if pending := c.pending(indexes); len(pending) > 0 {
		worker := s.forTask()
		c.task = startTask(func(ctx context.Context) error {
			return worker.checkIndexes(ctx, pending, cross.changed, func() {})
		})
		select {
		case <-c.task.done:
		case <-time.After(briefCheck):
			return nil, busy
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	return contract.Fixable(c.describeFailures(indexes, cross)...), nil
}

// describeFailures returns the blockers for the indexes that have not passed on the standby.
func (c *indexChecks) describeFailures(indexes []index, cross libraryMismatch) (blockers []string) {
	var invalid, interrupted []string
	failed := c.failed(indexes)
	for _, i := range failed[:min(len(failed), maxObstacles)] {
		r := c.results[i.indexID]
		if text := fmt.Sprintf("%s in database %s (%s)", i.name, i.database, r.message()); r.invalid() {
			invalid = append(invalid, text)
		} else {
			interrupted = append(interrupted, text)
		}
	}
	if invalid != nil {
		blockers = append(blockers, fmt.Sprintf("going %s would corrupt %s: drop each index or its constraint before "+
			`the move and create it again afterwards, or give its text columns COLLATE "C"`, cross,
			strings.Join(invalid, ", ")))
	}
	if interrupted != nil {
		blockers = append(blockers, fmt.Sprintf("the standby could not finish checking %s: remove the cause, or drop "+
			"the index until after the move; the check is repeated every %s", strings.Join(interrupted, ", "),
			checkRetryDelay))
	}
	return blockers
}
