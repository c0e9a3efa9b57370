package postgresql

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
)

// The index check on the standby misses rows written later, so the promoted server repeats the check in the background.
// Probes drive the second check, which is recorded in the state file to survive restarts and further moves.

const (
	// The pause between two rounds is a tenth of the time since the first, within these limits.
	minRecheckPause = time.Second
	maxRecheckPause = time.Minute
	// maxReportBytes keeps a report within what a heartbeat carries.
	maxReportBytes = 700
)

// collationReport is the result of CollationStatus. At most one field is set.
type collationReport struct{ notice, failure error }

// CollationStatus implements contract.Libraries.
func (d *Driver) CollationStatus(dir string) (notice, failure error) {
	if r := d.instances.Get(dir).checks.report.Load(); r != nil {
		return r.notice, r.failure
	}
	return nil, nil
}

// notePromotion sets collationChange.Since. It runs before clients are admitted.
func (s *server) notePromotion(ctx context.Context) error {
	if s.Collation.Changed == 0 || s.Collation.Since != 0 {
		return nil
	}
	return s.conn.QueryRow(ctx, `select pg_snapshot_xmax(pg_current_snapshot())::text::numeric::bigint % 4294967296`).
		Scan(&s.Collation.Since)
}

// watchCollation saves the outcome of a finished recheck, and starts the next recheck when it is due. The caller holds
// the instance's lock.
func (s *server) watchCollation() error {
	c := &s.memory.checks
	if c.task.running() {
		return nil
	}
	if c.task != nil {
		c.task, s.Collation = nil, c.outcome
		c.due = time.Now().Add(min(max(time.Since(c.began)/10, minRecheckPause), maxRecheckPause))
		if err := s.save(); err != nil {
			return err
		}
	}
	if s.Collation.Changed == 0 {
		c.reset()
		return nil
	}
	if c.began.IsZero() {
		c.began = time.Now()
		if !s.Collation.Passed {
			c.report.Store(&collationReport{notice: fmt.Errorf("its indexes are being checked again under this "+
				"host's %s", s.Collation.Changed)})
		}
	}
	if time.Now().After(c.due) {
		c.task = startTask(s.forTask().recheck)
	}
	return nil
}

// recheck checks a promoted server's indexes against the new collation libraries, and publishes the result. Only new or
// rebuilt indexes, and interrupted checks that are due, cost more than a read of the catalogs.
func (s *server) recheck(ctx context.Context) (err error) {
	c := &s.memory.checks
	defer s.disconnect()
	defer func() {
		if c.outcome = s.Collation; err != nil && ctx.Err() == nil && !s.Collation.Passed {
			c.report.Store(&collationReport{failure: fmt.Errorf("the check cannot run, and is retried: %w", err)})
		}
	}()
	if err := s.connect(ctx); err != nil {
		return err
	}
	if !s.Collation.Passed {
		if s.Collation.Passed, err = s.recheckIndexes(ctx); !s.Collation.Passed {
			return err
		}
	}
	statements, err := s.refreshStatements(ctx)
	switch {
	case err != nil:
	case len(statements) == 0:
		s.Collation = collationChange{}
		c.report.Store(nil)
	default:
		c.report.Store(&collationReport{notice: fmt.Errorf("its indexes are valid under this host's %s; to end "+
			"PostgreSQL's warnings, run %s", s.Collation.Changed, fitting(statements, " "))})
	}
	return err
}

// recheckIndexes checks the pending indexes, and publishes each failure immediately. passed means that no failed index
// and no obstacle remains.
func (s *server) recheckIndexes(ctx context.Context) (passed bool, err error) {
	c, changed := &s.memory.checks, s.Collation.Changed
	found, err := s.survey(ctx, s.Collation.Since)
	if err != nil {
		return false, err
	}
	indexes := found.checkable(changed)
	publish := func() {
		var problems []string
		for _, i := range c.failed(indexes) {
			if r := c.results[i.indexID]; r.invalid() {
				problems = append(problems, fmt.Sprintf("in database %s, run REINDEX INDEX %s (%s)", i.database,
					strings.TrimPrefix(i.name, "index "), r.message()))
			} else {
				problems = append(problems, fmt.Sprintf("the check of %s in database %s did not finish, and is "+
					"retried (%s)", i.name, i.database, r.message()))
			}
		}
		for _, o := range relevant(found.Obstacles, changed) {
			problems = append(problems, o.describe(true))
		}
		if passed = problems == nil; !passed {
			c.report.Store(&collationReport{failure: errors.New(fitting(problems, "; "))})
		}
	}
	publish()
	if err := s.forTask().checkIndexes(ctx, c.pending(indexes), changed, publish); err != nil {
		return false, err
	}
	publish()
	return passed, nil
}

// fitting joins items up to about maxReportBytes, and appends the number of omitted items. items must not be empty.
func fitting(items []string, separator string) string {
	text := items[0]
	for i, item := range items[1:] {
		if len(text)+len(item) > maxReportBytes {
			return fmt.Sprintf("%s (and %d more)", text, len(items)-1-i)
		}
		text += separator + item
	}
	return text
}

// refreshStatements returns the statements that record the current versions of the collations in use. Databases record
// one since version 15.
func (s *server) refreshStatements(ctx context.Context) (statements []string, err error) {
	if s.number("server_version_num") >= 150000 {
		if statements, err = column(ctx, s.conn, `
			select format('ALTER DATABASE %I REFRESH COLLATION VERSION;', datname) from pg_database
			where case when datconnlimit <> -2 then datcollversion <> pg_database_collation_actual_version(oid) end
			order by datname`); err != nil {
			return nil, err
		}
	}
	err = s.eachDatabase(ctx, func(_ string, conn *pgx.Conn) error {
		// pg_depend omits the collations that are built in.
		more, err := column(ctx, conn, `
			with used as materialized (
				select oid, collversion from pg_collation where collprovider <> 'd' and oid in (
					select refobjid from pg_depend where refclassid = 'pg_collation'::regclass
					union select attcollation from pg_attribute where not attisdropped))
			select format('in database %I: ALTER COLLATION %s REFRESH VERSION;', current_database(), oid::regcollation)
			from used where collversion <> pg_collation_actual_version(oid) order by oid`)
		statements = append(statements, more...)
		return err
	})
	return statements, err
}
