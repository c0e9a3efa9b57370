package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/nodeagent"
	"github.com/naradctl/naradctl-plane/nodeagent/dataplane"
	"github.com/naradctl/naradctl-plane/nodeagent/partitionlog"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/mounts"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// rollBack replaces an agent's directory with a copy taken seconds earlier, like the restore of a VM snapshot. The node
// is in maintenance meanwhile, so that no partition moves. Only records missing from the copy may be lost. The agent
// must report the rollback and start an unused incarnation.
func (r *run) rollBack(ctx context.Context, s Step) (what string, done bool) {
	d := r.pick(s.Target, isStaying)
	if d == nil {
		return "", false
	}
	release, ok := r.claim(fragile) // the copies are read, so they must be intact
	if !ok {
		return "", false
	}
	defer release()
	err := must.Catch(func() { what, done = r.rollBackAgent(ctx, d, s) })
	if errors.Is(err, errArriving) {
		return describeOutcome(d.Name+" is not at rest", err), false
	}
	if err != nil {
		r.violate("the directory of %s cannot be rolled back: %v", d.Name, err)
	}
	return what, done
}

func (r *run) rollBackAgent(ctx context.Context, d *daemon, s Step) (string, bool) {
	defer r.maintain(ctx, d.Name, false)
	if err := r.maintain(ctx, d.Name, true); err != nil {
		return describeOutcome("maintenance of "+d.Name, err), false
	}
	if err := r.awaitNoMoves(ctx, d.Name); err != nil {
		return describeOutcome(d.Name+" is not at rest", err), false
	}
	images := filepath.Join(r.Dir, "images", r.name(d.Name))
	defer os.RemoveAll(images)
	start := r.kill(d)
	before, err := snapshotDir(d, filepath.Join(images, "older"))
	start()
	must.Do(err)
	if _, err := r.awaitIncarnation(ctx, d.Name, before.incarnation+1); err != nil {
		return describeOutcome(d.Name+" has not come back", err), false
	}
	if !backoff.Sleep(ctx, s.For) {
		return "", false
	}

	start = r.kill(d)
	defer start()
	last, err := r.awaitIncarnation(ctx, d.Name, 0)
	if err != nil {
		return describeOutcome("nobody knows "+d.Name, err), false
	}
	newer := must.Get(snapshotDir(d, filepath.Join(images, "newer")))
	if !maps.Equal(newer.copies, before.copies) {
		return fmt.Sprintf("%s holds other partitions now: %v, %v", d.Name, newer.copies, before.copies), false
	}
	if d.disk != nil {
		d.disk.Set(mounts.Faults{})
	}
	replace(d.DataDir, filepath.Join(images, "older"))
	taken := r.excuseMissing(before, newer)
	for p := range before.copies {
		r.rolledBack.Store(cluster.FormatPartition(r.topicNames[p.Topic], p.Index), true)
	}
	must.Do(d.Start())
	if err := r.awaitRollbackEvent(ctx, d, last); errors.Is(err, errEnded) {
		return d.Name + " was set back, and ended before it could say so", false
	} else if err != nil {
		r.violate("%s runs on an older copy of its directory: %v", d.Name, err)
	}
	return fmt.Sprintf("%s has its directory of %s before; %d records were only in the newer one",
		d.Name, seconds(s.For), taken), true
}

// maintain begins or ends a node's maintenance.
func (r *run) maintain(ctx context.Context, id string, on bool) error {
	_, err := call(ctx, r, harness.Clients.SetMaintenance,
		&planev1.SetMaintenanceRequest{Id: id, Maintenance: on, Reason: "chaos"})
	return err
}

// awaitNoMoves waits until no move involves a node and none of its copies awaits reclaim.
func (r *run) awaitNoMoves(ctx context.Context, id string) error {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	return harness.Poll(ctx, "no move involves "+id, func() error {
		members, err := r.cluster.API.Members(ctx)
		if err != nil {
			return err
		}
		if m := members[id]; m.GetQuarantined() > 0 || m.GetUnopened() > 0 {
			return fmt.Errorf("%d copies lie aside, %d are not opened elsewhere", m.GetQuarantined(), m.GetUnopened())
		}
		moves, err := r.cluster.API.Moves(ctx, false)
		for _, m := range moves.GetMoves() {
			if a := m.GetAssignment(); a.GetOwner() == id || a.GetTarget() == id {
				return fmt.Errorf("%v", a)
			}
		}
		return err
	})
}

// errArriving means that the agent was killed between a flip and its confirmation. awaitNoMoves cannot see that,
// because the controllers stop listing a move at the flip.
var errArriving = errors.New("a move is still completing on it")

// errEnded means that another fault stopped a daemon that was being waited for.
var errEnded = errors.New("it has ended")

// awaitIncarnation waits until a node's registered incarnation is at least least, and returns it.
func (r *run) awaitIncarnation(
	ctx context.Context, id string, least cluster.Incarnation,
) (now cluster.Incarnation, err error) {
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	err = harness.Poll(ctx, id+" has registered", func() error {
		members, err := r.cluster.API.Members(ctx)
		if now = cluster.Incarnation(members[id].GetNode().GetIncarnation()); err == nil && now < least {
			err = fmt.Errorf("its incarnation is %d, not %d", now, least)
		}
		return err
	})
	return now, err
}

// awaitRollbackEvent waits for the event that reports a node's rollback. last is its incarnation before the rollback.
func (r *run) awaitRollbackEvent(ctx context.Context, d *daemon, last cluster.Incarnation) error {
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	return harness.Poll(ctx, "an event reports the rollback", func() error {
		if !d.Running() {
			return harness.Fatal(errEnded)
		}
		list, err := harness.Call(ctx, r.cluster.API, harness.Clients.ListEvents,
			&planev1.ListEventsRequest{Node: d.Name, Limit: 1000})
		for _, e := range list.GetEvents() {
			var now cluster.Incarnation
			if e.GetKind() != planev1.EventKind_EVENT_KIND_OLDER_COPY {
				continue
			}
			if _, err := fmt.Sscanf(e.GetReason(), "start with incarnation %d", &now); err != nil {
				return harness.Fatal(fmt.Errorf("%v: %w", e, err))
			}
			if now > last {
				return nil
			}
		}
		return errors.Join(err, fmt.Errorf("none of an incarnation after %d", last))
	})
}

// content is what an agent's directory holds.
type content struct {
	incarnation cluster.Incarnation
	copies      map[cluster.PartitionID]store.Identity
	records     map[record]bool
}

// record identifies a record by its topic and the ledger header of its value.
type record struct {
	topic cluster.TopicID
	head  string
}

const headSize = 12

// snapshotDir copies a stopped daemon's directory and returns its content. It reads a second copy, because opening the
// files modifies them.
func snapshotDir(d *daemon, to string) (c content, err error) {
	read := to + "-read"
	defer os.RemoveAll(read)
	err = must.Catch(func() {
		must.Do(harness.CopyDir(to, d.DataDir))
		must.Do(os.CopyFS(read, os.DirFS(to)))
		c = contentOf(read, cluster.NodeID(d.Name))
	})
	return c, err
}

// contentOf reads the directory of a stopped agent.
func contentOf(dir string, id cluster.NodeID) content {
	c := content{copies: map[cluster.PartitionID]store.Identity{}, records: map[record]bool{}}
	note := func(p cluster.PartitionID, r store.Record) {
		c.records[record{p.Topic, string(r.Value[:min(len(r.Value), headSize)])}] = true
	}
	db := must.Get(nodeagent.OpenDB(nodeagent.DBOptions{Dir: dir, NodeID: id}))
	defer db.Close()
	c.incarnation = db.Incarnation()
	must.Do(dataplane.Queued(db.Pebble(), []byte(nodeagent.IngressPrefix), note))
	logs := must.Get(partitionlog.Open(partitionlog.Options{Dir: nodeagent.PartitionsDir(dir)}))
	defer logs.Shutdown()
	for _, x := range must.Get(logs.Copies()) {
		if x.Place != store.Active {
			continue
		}
		if x.Pending != nil {
			must.Do(errArriving)
		}
		c.copies[x.Partition] = x.Identity
		must.Do(logs.Open(x.Partition, 1))
		l := must.Get(logs.Log(x.Partition))
		for at := l.LogStart(); at < l.HWM(); {
			for _, r := range must.Get(l.Read(at, 1000, 1<<20)) {
				note(x.Partition, r)
				at = r.Offset + 1
			}
		}
	}
	return c
}

// excuseMissing excuses the records that only the newer directory had, and returns their number.
func (r *run) excuseMissing(older, newer content) (n int) {
	for x := range newer.records {
		if name := r.topicNames[x.topic]; name != "" && !older.records[x] {
			n++
			r.ledger.TakenAway(name, []byte(x.head))
		}
	}
	return n
}

// replace durably replaces the content of dir with that of by.
func replace(dir, by string) {
	for _, e := range must.Get(os.ReadDir(dir)) {
		must.Do(os.RemoveAll(filepath.Join(dir, e.Name())))
	}
	must.Do(os.CopyFS(dir, os.DirFS(by)))
	must.Do(filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		must.Do(err)
		f := must.Get(os.Open(path))
		return errors.Join(f.Sync(), f.Close())
	}))
}
