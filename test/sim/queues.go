package sim

import (
	"errors"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

// storageQueue holds the work of a controller's log worker or apply worker. It is lost in a crash.
type storageQueue struct {
	pending      []*raftpb.Message
	stalledUntil time.Duration
}

// push queues m unless it is nil.
func (q *storageQueue) push(m *raftpb.Message) {
	if m != nil {
		q.pending = append(q.pending, m)
	}
}

// takeBatch removes a random number of the first limit messages, and at least one.
func (q *storageQueue) takeBatch(w *World, limit int) []*raftpb.Message {
	if limit > 1 {
		limit = 1 + w.rng.IntN(limit)
	}
	batch := q.pending[:limit:limit]
	q.pending = q.pending[limit:]
	return batch
}

// nextSnapshot returns the position of the first queued snapshot, or -1.
func (q *storageQueue) nextSnapshot() int {
	return slices.IndexFunc(q.pending, func(m *raftpb.Message) bool { return m.GetSnapshot() != nil })
}

// runWorkers processes one batch of each queue that is not stalled, and reports whether there was any.
func (c *controller) runWorkers() (worked bool) {
	w := c.w
	applyStalled := w.now < c.applies.stalledUntil
	writable := len(c.appends.pending)
	if i := c.appends.nextSnapshot(); i >= 0 && (applyStalled || len(c.applies.pending) > 0) {
		writable = i // the apply worker restores a snapshot, after the entries that are already in its queue
	}
	if writable > 0 && w.now >= c.appends.stalledUntil {
		c.persist(c.appends.takeBatch(w, writable))
		worked = true
	}
	if n := len(c.applies.pending); n > 0 && !applyStalled && c.up() {
		c.apply(c.applies.takeBatch(w, n))
		worked = true
	}
	return worked
}

func (c *controller) persist(batch []*raftpb.Message) {
	switch err := c.driver.Persist(batch, c.restoreSnapshot); {
	case errors.Is(err, errCrashInRestore):
		c.crashBriefly()
	case err != nil:
		c.w.violated("I1", "%s: persist: %v", c.host, err)
	case !c.mayCrash():
		c.w.truth.observe(c) // a snapshot may have been installed
		c.send(c.driver.Persisted(batch))
	}
}

var errCrashInRestore = errors.New("crashed during the installation of a snapshot")

// restoreSnapshot replaces the state. In the stall scenario, the process may crash just before or after that.
func (c *controller) restoreSnapshot(meta *raftpb.SnapshotMetadata) error {
	crashes := func() bool { return c.w.stalls != nil && c.w.chance(10) }
	if crashes() {
		return errCrashInRestore
	}
	if err := c.driver.Restore(meta); err != nil || !crashes() {
		return err
	}
	return errCrashInRestore
}
