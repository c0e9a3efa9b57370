package sim

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/nodeagent/partitionlog"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

const group = "g"

// ledger is the oracle for records: which were acknowledged, where, and which were delivered. A record's key is its ID.
type ledger struct {
	w *World
	// logs holds the records that an owner acknowledged, by partition and offset.
	logs map[cluster.PartitionID]map[cluster.Offset]entry
	// owed maps each record that a forced promotion left behind to the node that must salvage it.
	owed map[string]cluster.NodeID
	// owedTo maps those records to the promoted owner, which alone knows where its copy diverges.
	owedTo map[string]cluster.NodeID
	// acked holds the records acknowledged to a producer. queue has the node that last queued each record.
	acked map[string]bool
	queue map[string]*node
	topic map[string]cluster.TopicID
	// inLog holds the records that an owner ever acknowledged, and expired those that retention has removed.
	inLog, expired map[string]bool
	delivered      map[string]int
	// positions tracks the consumer group's valid positions.
	positions *groupPositions
	// gone holds the records lost with a disk, and salvaged those that a former owner produced again.
	gone, salvaged map[string]bool
	// orphaned holds the partitions whose owner was lost with its disk.
	orphaned map[cluster.PartitionID]bool
	deleted  map[cluster.TopicID]bool
	// damaged holds the records of segments that were damaged after a move had verified them.
	damaged map[cluster.PartitionID][]cluster.OffsetRange

	frozen       map[frozenKey]frozenAt
	arrived      map[moveKey]bool
	promotedFrom map[moveKey]cluster.Incarnation
	seq          int
}

// entry is a record in a log.
type entry struct {
	id string
	at time.Duration
}

type frozenKey struct {
	k moveKey
	h cluster.Handoff
}

type frozenAt struct {
	start, hwm, leo, committed cluster.Offset
	acked                      cluster.OffsetRanges
}

func newLedger(w *World) *ledger {
	return &ledger{
		w: w, logs: map[cluster.PartitionID]map[cluster.Offset]entry{}, owed: map[string]cluster.NodeID{},
		owedTo: map[string]cluster.NodeID{}, acked: map[string]bool{},
		queue: map[string]*node{}, topic: map[string]cluster.TopicID{}, inLog: map[string]bool{},
		expired:   map[string]bool{},
		delivered: map[string]int{}, positions: newGroupPositions(), gone: map[string]bool{},
		salvaged: map[string]bool{}, orphaned: map[cluster.PartitionID]bool{}, deleted: map[cluster.TopicID]bool{},
		frozen: map[frozenKey]frozenAt{}, arrived: map[moveKey]bool{}, promotedFrom: map[moveKey]cluster.Incarnation{},
		damaged: map[cluster.PartitionID][]cluster.OffsetRange{},
	}
}

// id allocates the ID of a new record in a topic.
func (b *ledger) id(t cluster.Topic) string {
	id := b.nextID()
	b.seq++
	b.topic[id] = t.ID
	return id
}

func (b *ledger) nextID() string { return fmt.Sprintf("r%d", b.seq+1) }

// queued records that a record is in n's ingress queue.
func (b *ledger) queued(n *node, id string) { b.queue[id] = n }

func (b *ledger) acknowledged(id string) { b.acked[id] = true }

// appended checks and records an append at the moment that the owner's log acknowledges it.
func (b *ledger) appended(n *node, p cluster.PartitionID, off cluster.Offset, r store.Record) {
	w, id := b.w, b.w.lineage.name(p.Topic, string(r.Key))
	switch a, known := w.truth.view.Assignments[p]; {
	case !known:
		return // the topic was deleted, so there is nothing to guarantee
	case a.Owner != n.id:
		w.violated("I1", "%s acknowledges %s at %d of %s, whose owner is %s", n.id, id, off, p, a.Owner)
	case !n.moves.Source.HasMarker(p):
	case !n.registered:
		w.violated("I7", "%s acknowledges %s at %d of %s, which is marked, before it has registered", n.id, id, off, p)
	case w.truth.view.Nodes[n.id].Status == cluster.NodeDead:
		w.violated("I10", "%s acknowledges %s at %d of %s, and is declared dead", n.id, id, off, p)
	}
	if b.logs[p] == nil {
		b.logs[p] = map[cluster.Offset]entry{}
	}
	if old, ok := b.logs[p][off]; ok {
		w.violated("I2", "%s acknowledges %s at %d of %s, where %s was acknowledged", n.id, id, off, p, old.id)
	}
	b.logs[p][off] = entry{id, time.Duration(r.Time) * time.Millisecond}
	w.lineage.appended(p, off, id)
	b.inLog[id] = true
	delete(b.owed, id)
}

// committed checks a new committed offset: every record below it must have been acknowledged by a consumer or skipped
// by a reset (I4). A former owner that has not learned of its replacement is checked against its own log.
func (b *ledger) committed(l simLog, to cluster.Offset) {
	n, p := l.n, l.p
	if b.w.truth.owner(p) != n.id {
		have := b.read(p, l.Log)
		if why := b.positions.any(p, l.LogStart(), to,
			func(off cluster.Offset) string { return have[off] }); why != "" {
			b.w.violated("I4", "%s, which owns it no more, commits %d of %s: %s", n.id, to, p, why)
		}
		return
	}
	if why := b.positions.check(p, l.LogStart(), to, nil, func(off cluster.Offset) string {
		return b.logs[p][off].id
	}); why != "" {
		b.w.violated("I4", "%s commits %d of %s: %s", n.id, to, p, why)
	}
}

// froze records a log's positions at the moment that a handoff freezes it.
func (b *ledger) froze(n *node, k moveKey, h cluster.Handoff) {
	if b.w.inDirectory(k.p) {
		b.frozen[frozenKey{k, h}] = frozenAt{}
		return
	}
	if l, err := n.store.Log(k.p); err == nil {
		off, acked, _ := l.Position(group)
		b.frozen[frozenKey{k, h}] = frozenAt{l.LogStart(), l.HWM(), l.LEO(), off, acked}
	}
}

func (b *ledger) promoting(n *node, k moveKey, inc cluster.Incarnation) {
	b.promotedFrom[k] = inc
	c, ok := n.activeCopy(k.p)
	if !ok || c.Identity != store.Identity(k.m) || c.Pending == nil {
		b.w.violated("I5", "%s asks for the promotion of %s by move %d with %+v in its place", n.id, k.p, k.m, c)
	}
}

// read returns the ids of all visible records.
func (b *ledger) read(p cluster.PartitionID, l *partitionlog.Log) map[cluster.Offset]string {
	out := map[cluster.Offset]string{}
	for from := l.LogStart(); ; {
		recs, err := l.Read(from, 100, 1<<20)
		if cluster.ReasonOf(err) == cluster.ReasonCorrupt && b.wasDamaged(p, from) {
			out[from] = b.logs[p][from].id // checkStillOnDisk covers it until the repair
			from++
			continue
		}
		if err != nil {
			b.w.violated("I2", "read %s at %d: %v", p, from, err)
			return out
		}
		if len(recs) == 0 {
			return out
		}
		for _, r := range recs {
			if r.Offset != from {
				b.w.violated("I2", "%s has record %d where %d should be", p, r.Offset, from)
				return out
			}
			out[from] = b.w.lineage.name(p.Topic, string(r.Key))
			from++
		}
	}
}

func sortedOffsets(m map[cluster.Offset]entry) []cluster.Offset {
	return sortedKeys(m, func(a, b cluster.Offset) int { return cmp.Compare(a, b) })
}

// compare checks that an open log has every acknowledged record and a valid group position. Records may be missing only
// if their timestamps are old enough for retention.
func (b *ledger) compare(n *node, p cluster.PartitionID, l *partitionlog.Log) {
	have := b.read(p, l)
	committed, acked, _ := l.Position(group)
	keep := b.w.truth.retention[p.Topic]
	for _, off := range sortedOffsets(b.logs[p]) {
		e := b.logs[p][off]
		switch {
		case off < l.LogStart():
			if !b.expired[e.id] && (keep == 0 || b.w.now-e.at < keep-retentionSlack) {
				b.w.violated("I2", "%s begins %s at %d; %s at %d is %s old, retention is %s",
					n.id, p, l.LogStart(), e.id, off, b.w.now-e.at, keep)
				return
			}
			b.expired[e.id] = true
		case have[off] != e.id:
			b.w.violated("I2", "%s has %q at %d of %s; %s was acknowledged there (HWM %d, LEO %d)",
				n.id, have[off], off, p, e.id, l.HWM(), l.LEO())
			return
		}
	}
	if why := b.positions.check(p, l.LogStart(), committed, acked, func(off cluster.Offset) string {
		return b.logs[p][off].id
	}); why != "" {
		b.w.violated("I4", "%s begins %s at %d without %v: %s", n.id, p, committed, acked, why)
	}
}

// retentionSlack allows for clock drift.
const retentionSlack = time.Second

// expire checks and records what retention has removed from a node's open log.
func (b *ledger) expire(n *node, p cluster.PartitionID) {
	if l, err := n.store.Log(p); err == nil && b.w.truth.owner(p) == n.id && l.LogStart() > 0 {
		b.compare(n, p, l)
	}
}

// owe records the acknowledged records that a promoted copy lacks. The source must salvage them.
func (b *ledger) owe(source, promoted cluster.NodeID, p cluster.PartitionID, l *partitionlog.Log) {
	have := b.read(p, l)
	b.positions.doubt(p)
	for _, off := range sortedOffsets(b.logs[p]) {
		e := b.logs[p][off]
		if have[off] == e.id || off < l.LogStart() {
			continue
		}
		delete(b.logs[p], off)
		if b.w.lineage.follows(p.Topic) {
			continue // a follower copies it from its parent again
		}
		b.owed[e.id], b.owedTo[e.id] = source, promoted
		b.w.log("promotion of %s: %s at %d is for %s to salvage", p, e.id, off, source)
	}
}

// recreated records that a partition's records were lost with a disk.
func (b *ledger) recreated(p cluster.PartitionID) {
	for _, e := range b.logs[p] {
		b.gone[e.id] = true
	}
	delete(b.logs, p)
	delete(b.orphaned, p)
	b.positions.put(p, 0)
}

func (b *ledger) lostOwner(p cluster.PartitionID) { b.orphaned[p] = true }

// missing lists acknowledged records that were never delivered, unless a lost disk, retention, a group reset or the
// deletion of their topic explains that.
func (b *ledger) missing() []string {
	lost := map[string]bool{}
	for p, log := range b.logs {
		if n := b.w.node(b.w.truth.owner(p)); b.orphaned[p] || n == nil || n.lost {
			for _, e := range log {
				lost[e.id] = true
			}
		}
	}
	for id, source := range b.owed {
		// Salvage needs both nodes: the source waits until the promoted owner returns or is forgotten.
		if b.w.lost(source) || b.w.lost(b.owedTo[id]) {
			lost[id] = true
		}
	}
	// Queued records cannot be delivered if all of their topic's owners are lost.
	served := map[cluster.TopicID]bool{}
	for p, a := range b.w.truth.view.Assignments {
		served[p.Topic] = served[p.Topic] || !b.w.lost(a.Owner)
	}
	var out []string
	for id := range b.acked {
		queued := b.queue[id]
		if !b.inLog[id] && (queued.lost || !served[b.topic[id]]) {
			continue
		}
		if b.delivered[id] > 0 || lost[id] || b.gone[id] || b.positions.passed[id] || b.expired[id] ||
			b.deleted[b.topic[id]] {
			continue
		}
		out = append(out, id)
	}
	slices.Sort(out)
	return out
}

// describe describes a record for failure messages.
func (b *ledger) describe(id string) string {
	s := fmt.Sprintf("%s of topic %d, queued at %s, owed by %q", id, b.topic[id], b.queue[id].id, b.owed[id])
	for _, p := range sortedKeys(b.logs, cluster.PartitionID.Compare) {
		for _, off := range sortedOffsets(b.logs[p]) {
			if b.logs[p][off].id == id {
				s += fmt.Sprintf(", at %d of %s", off, p)
			}
		}
	}
	return s
}
