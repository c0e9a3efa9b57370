package main

import (
	"context"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"

	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/test/stores"
)

// warmWriters is the number of clients that write during a compared move.
const warmWriters = 4

// warmMoves compares the duration and the downtime of warm moves with those of the previous release.
func warmMoves(ctx context.Context, e *env, _ *harness.Cluster) {
	must.Do(os.Chmod(e.dir, 0o711))
	for size := range strings.SplitSeq(e.redisKeys, ",") {
		e.compareWarm(ctx, "redis", "Redis, "+size+" keys", redisServer{keys: must.Get(strconv.Atoi(size))})
	}
	for size := range strings.SplitSeq(e.pgScales, ",") {
		e.compareWarm(ctx, "postgresql", "PostgreSQL, scale "+size, postgresServer{scale: must.Get(strconv.Atoi(size))})
	}
}

// compareWarm gives each release its own cluster and database, and moves them in turns.
func (e *env) compareWarm(ctx context.Context, kind, name string, db database) {
	e.log("%s: loading", name)
	current, previous := e.startWarmSeries(ctx, e.release, kind, db), &warmSeries{}
	defer current.stop()
	turns := []*warmSeries{current}
	if binary, ok := e.previousBinary(); ok {
		previous = e.startWarmSeries(ctx, binary, kind, db)
		defer previous.stop()
		turns = append(turns, previous)
	}
	for round := range e.dbMoves {
		for i := range turns {
			turns[(round+i)%len(turns)].move(ctx) // neither release is always first
		}
		e.log("%s: %.0f ms with a downtime of %.0f, previous release %.0f and %.0f",
			name, current.durations, current.downtimes, previous.durations, previous.downtimes)
	}
	e.add(againstPrevious("warm move, "+name, current.durations, previous.durations, "ms", ratioAtMost(1.15)))
	// The downtime must not grow. The margin is for the variation between equal releases.
	e.add(againstPrevious("downtime p50, "+name, current.downtimes, previous.downtimes, "ms", ratioAtMost(1.1)))
}

// warmSeries is a database that one release moves back and forth.
type warmSeries struct {
	pauseRun
	dir     string
	cluster *harness.Cluster
	topic   uint64
	// durations and downtimes are in milliseconds.
	durations, downtimes []float64
}

func (e *env) startWarmSeries(ctx context.Context, binary, kind string, db database) *warmSeries {
	s := &warmSeries{pauseRun: pauseRun{db: db}, dir: must.Get(os.MkdirTemp(e.dir, ""))}
	must.Do(os.Chmod(s.dir, 0o711))
	s.cluster = e.cluster(ctx, harness.Options{Release: binary, Dir: filepath.Join(s.dir, "cluster")}, 0)
	for i := range s.nodes {
		s.nodes[i] = dbNode{must.Get(stores.NewBuiltin(kind, filepath.Join(s.dir, strconv.Itoa(i))))}
	}
	e.atEnd = append(e.atEnd, s.stop) // in case the rest fails
	db.create(ctx, s.nodes[0])
	s.topic = s.adopt(ctx, s.cluster, dbNode.Driver)
	return s
}

func (s *warmSeries) move(ctx context.Context) {
	syscall.Sync()
	pauses, _ := s.measure(ctx, warmWriters, 1, func(_, to int) {
		id := must.Get(s.cluster.API.StartMove(ctx, "db", 0, s.cluster.Agents[to].Name))
		must.Do(ended(ctx, s.cluster, s.topic, 0, id))
	})
	all := stats(ctx, s.cluster, "db")
	last := all[len(all)-1]
	must.Do(harness.Check(last.GetWarm(), "the move was not warm"))
	s.durations = append(s.durations, milli(last.GetDuration().AsDuration()))
	s.downtimes = append(s.downtimes, milli(pauses[0]))
}

func (s *warmSeries) stop() {
	s.cluster.KillAll()
	for _, node := range s.nodes {
		_ = node.Stop() // best effort, like the removal
	}
	_ = os.RemoveAll(s.dir)
}
