package postgresql

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize/english"
	"github.com/jackc/pgx/v5"
)

// This file sorts the objects that depend on a library into the B-trees that amcheck can check, and the obstacles.

const (
	// maxObstacles limits the obstacles that an offer lists per set of libraries, and the obstacles named in blockers.
	maxObstacles = 100
	// offerSurveyTime limits the source's survey, which every warm offer includes.
	offerSurveyTime = 5 * time.Second
)

// remedy is the way around an obstacle.
type remedy string

const (
	recreate      remedy = "recreate"
	repartition   remedy = "repartition"
	convertColumn remedy = "convert"
	finishIndex   remedy = "finish"
	createAmcheck remedy = "amcheck"
	allowLogins   remedy = "allow"
)

// obstacle is something that may become invalid under other libraries, and that the driver cannot check.
type obstacle struct {
	Database string `json:"database"`
	// Name is the object's, or the database's as an SQL identifier.
	Name      string    `json:"name,omitempty"`
	Libraries libraries `json:"libraries"`
	Remedy    remedy    `json:"remedy"`
}

// index is a B-tree that depends on a library.
type index struct {
	indexID
	name      string
	libraries libraries
	// equality are the libraries that decide whether two keys of a unique index are equal.
	equality libraries
	// order holds the libraries that sort the keys. It is empty if a search for a key would run a user's code as a
	// superuser.
	order libraries
	// amcheck is the quoted schema of the extension, or "" if the database lacks it.
	amcheck string
}

// indexID identifies one build of an index: the value changes when the index is rebuilt.
type indexID struct {
	database  string
	oid, file uint32
}

// dependents are the objects of a server that depend on a library.
type dependents struct {
	Obstacles []obstacle `json:"obstacles,omitempty"`
	// Counts has the number of indexes for each set of libraries.
	Counts  [allLibraries + 1]int `json:"counts"`
	indexes []index
}

func (d *dependents) count(changed libraries) (n int) {
	for set, count := range d.Counts {
		if libraries(set)&changed != 0 {
			n += count
		}
	}
	return n
}

// checkable returns the indexes that depend on a changed library, and whose databases have amcheck.
func (d *dependents) checkable(changed libraries) []index {
	return slices.DeleteFunc(slices.Clone(d.indexes), func(i index) bool {
		return i.libraries&changed == 0 || i.amcheck == ""
	})
}

func countIndexes(n int) string { return english.Plural(n, "B-tree index", "B-tree indexes") }

// add sorts a database's objects into checkable indexes and obstacles. amcheck is that extension's schema, or "". An
// object defined after the promotion is never an obstacle, because it was built with the new libraries.
func (d *dependents) add(database, amcheck string, objects []*object, c *catalog) {
	var unchecked libraries
	for _, o := range objects {
		blocked, remedy := c.unprovable(o)
		if blocked != 0 && !o.recent {
			d.Obstacles = append(d.Obstacles, obstacle{database, o.name, blocked, remedy})
		}
		provable := c.dependence(o) &^ blocked
		if provable == 0 {
			continue
		}
		i := index{indexID: indexID{database, o.oid, o.file}, name: o.name, libraries: provable, amcheck: amcheck}
		if o.unique {
			i.equality = c.keys(o, false) &^ blocked
		}
		if !runsUserCode(o.expressions) && !runsUserCode(o.predicate) {
			i.order = c.keys(o, true) &^ blocked
		}
		d.indexes = append(d.indexes, i)
		d.Counts[provable]++
		if amcheck == "" && !o.recent {
			unchecked |= provable
		}
	}
	if unchecked != 0 {
		d.Obstacles = append(d.Obstacles, obstacle{database, "", unchecked, createAmcheck})
	}
}

// survey finds the objects in all databases that depend on a collation library. since is collationChange.Since, or zero
// before the promotion.
func (s *server) survey(ctx context.Context, since uint32) (*dependents, error) {
	var out dependents
	// A database that refuses logins, as template0 does, has no users' data if all of its files come from initdb.
	rows, _ := s.conn.Query(ctx, `select datname::text, quote_ident(datname) from pg_database
		where not datallowconn and datconnlimit <> -2 and (
			dattablespace <> (select oid from pg_tablespace where spcname = 'pg_default') or exists(
				select from pg_ls_dir('base/' || oid, true, false) f where substring(f from '^\d+')::bigint >= 16384))`)
	closed := obstacle{Libraries: allLibraries, Remedy: allowLogins}
	if _, err := pgx.ForEachRow(rows, []any{&closed.Database, &closed.Name}, func() error {
		out.Obstacles = append(out.Obstacles, closed)
		return nil
	}); err != nil {
		return nil, fmt.Errorf("list the databases: %w", err)
	}
	err := s.eachDatabase(ctx, func(name string, conn *pgx.Conn) error {
		objects, c, err := readObjects(ctx, conn, since)
		if err != nil {
			return err
		}
		schema, err := column(ctx, conn,
			`select extnamespace::regnamespace::text from pg_extension where extname = 'amcheck'`)
		out.add(name, strings.Join(schema, ""), objects, c)
		return err
	})
	return &out, err
}

// eachDatabase logs in to each database that accepts logins.
func (s *server) eachDatabase(ctx context.Context, visit func(name string, conn *pgx.Conn) error) error {
	names, err := column(ctx, s.conn, connectableDatabases+" order by 1")
	if err != nil {
		return fmt.Errorf("list the databases: %w", err)
	}
	for _, name := range names {
		conn, err := s.dial(ctx, loginMethod{s.route.endpoint, s.route.login, name})
		if err == nil {
			err = visit(name, conn)
			closeConn(conn)
		}
		if err != nil {
			// A database that is gone fails the survey too. It may have been renamed, so the databases must be listed
			// again.
			return fmt.Errorf("read the catalogs of database %q: %w", name, err)
		}
	}
	return nil
}

// offerDependents lists the source's objects that depend on a collation library, for a dry run and an early refusal. A
// failure returns nil: the destination may not need the list, and otherwise surveys the standby.
func (s *server) offerDependents(ctx context.Context) *dependents {
	ctx, cancel := context.WithTimeout(ctx, offerSurveyTime)
	defer cancel()
	own := s.forTask() // a timeout closes the connection
	defer own.disconnect()
	if own.connect(ctx) != nil {
		return nil
	}
	found, err := own.survey(ctx, 0)
	if err != nil {
		return nil
	}
	var counts [allLibraries + 1]int
	found.Obstacles = slices.DeleteFunc(found.Obstacles, func(o obstacle) bool {
		counts[o.Libraries]++
		return counts[o.Libraries] > maxObstacles+1
	})
	return found
}

// describeObstacles returns a blocker for each database and remedy.
func describeObstacles(all []obstacle, changed libraries) (blockers []string) {
	var groups []obstacle
	all = relevant(all, changed)
	for _, o := range all[:min(len(all), maxObstacles)] {
		i := slices.IndexFunc(groups, func(g obstacle) bool { return g.Database == o.Database && g.Remedy == o.Remedy })
		if i < 0 {
			groups = append(groups, o)
		} else {
			groups[i].Name += ", " + o.Name
			groups[i].Libraries |= o.Libraries
		}
	}
	for _, group := range groups {
		blockers = append(blockers, group.describe(false))
	}
	if len(all) > maxObstacles {
		blockers = append(blockers, "further objects will be named once these are gone")
	}
	return blockers
}

// relevant returns the obstacles that depend on a changed library, with Libraries narrowed to the changed libraries.
func relevant(all []obstacle, changed libraries) (out []obstacle) {
	for _, o := range all {
		if o.Libraries &= changed; o.Libraries != 0 {
			out = append(out, o)
		}
	}
	return out
}

// describe names the obstacle and its remedy. moved selects the remedy that applies after the move.
func (o obstacle) describe(moved bool) string {
	var advice string
	switch {
	case o.Remedy == createAmcheck:
		return fmt.Sprintf("database %s has B-tree indexes that depend on %s, and checking them needs amcheck: run "+
			"CREATE EXTENSION amcheck in that database", o.Database, o.Libraries)
	case o.Remedy == allowLogins:
		return fmt.Sprintf("a database that refuses connections may depend on %s: run ALTER DATABASE %s "+
			"ALLOW_CONNECTIONS true", o.Libraries, o.Name)
	case o.Remedy == finishIndex:
		advice = "an invalid index cannot be checked, so wait until it is built, or drop it"
	case moved && o.Remedy == repartition:
		advice = "copy the rows into a new partitioned table"
	case moved && o.Remedy == convertColumn:
		advice = "change the column's type to text, and back again"
	case moved:
		advice = "drop it and create it again"
	case o.Remedy == repartition:
		advice = `copy the rows into a table whose key has COLLATE "C", or detach the partitions until after the move`
	case o.Remedy == convertColumn:
		advice = "change each column's type to text before the move, and back again afterwards"
	default:
		advice = "drop each before the move, and create it again afterwards"
	}
	return fmt.Sprintf("in database %s, another version of %s may invalidate %s, which amcheck cannot check: %s",
		o.Database, o.Libraries, o.Name, advice)
}
