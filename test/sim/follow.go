package sim

import (
	"cmp"
	"context"
	"fmt"
	"time"

	leading "github.com/naradctl/naradctl-plane/controller"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/nodeagent/partitionlog"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// follow creates a topic that follows parent.
func (o *operator) follow(p *proc, name, parent string) {
	o.w.log("operator: topic %s follows %s", name, parent)
	for range 20 { // creation can fail while a node is down
		err := o.onLeader(p, func(ctx context.Context, c *leading.Controller) error {
			for _, t := range o.w.topics() {
				if t.Name == parent {
					_, err := c.Topics.CreateTopic(ctx, &planev1.CreateTopicRequest{
						Name: name, Partitions: t.Partitions, Parent: parent, Follow: true,
					})
					return err
				}
			}
			return cluster.NoTopic(parent)
		})
		switch cluster.ReasonOf(err) {
		case cluster.ReasonAlreadyExists, cluster.ReasonNotFound, cluster.ReasonInvalid:
			return
		}
		if err == nil {
			return
		}
		p.sleep(200 * time.Millisecond)
	}
}

// follow replicates new records into each local follower partition in turn.
func (n *node) follow(p *proc) {
	for {
		p.sleep(p.w.between(10*time.Millisecond, 200*time.Millisecond))
		for _, id := range sortedKeys(n.view.Topics, cmp.Compare[cluster.TopicID]) {
			t := n.view.Topics[id]
			for i := range t.Partitions {
				child, parent := cluster.PartitionID{Topic: id, Index: i},
					cluster.PartitionID{Topic: t.Parent, Index: i}
				if r, ok := n.router.Route(child); t.Follows && ok && r.Owner == n.id {
					_ = n.plane.Take(p.ctx(), child, parent, n.readOn(p, child, parent)) // retried in the next round
				}
			}
		}
	}
}

// readOn returns a function that reads from the parent's owner, according to this node's routes, and checks the
// response.
func (n *node) readOn(
	p *proc, child, parent cluster.PartitionID,
) func(context.Context, *nodev1.ReadOnRequest) (*nodev1.ReadOnResponse, error) {
	return func(_ context.Context, req *nodev1.ReadOnRequest) (*nodev1.ReadOnResponse, error) {
		r, _ := n.router.Route(parent)
		to := n.w.node(r.Owner)
		if to == nil {
			return nil, errUnknown
		}
		req.Wait = nil
		var own map[cluster.Offset]bool
		a, ok := call(p, n.host, to.host, callTimeout, func(reply func(*nodev1.ReadOnResponse)) {
			if to.up() {
				if a, err := to.plane.Follow().ReadOn(context.Background(), req); err == nil {
					own = n.w.lineage.restoredFrom(child, to, parent)
					reply(a)
				}
			}
		})
		if !ok {
			return nil, errUnknown
		}
		n.w.lineage.checkBatch(n, child, parent, a, own)
		return a, nil
	}
}

// lineage is an oracle that tracks the origin of each record in a following topic, independently of the product.
type lineage struct {
	w *World
	// parent maps every topic that was ever a follower to its parent.
	parent map[cluster.TopicID]cluster.TopicID
	// divergences lists each partition's divergences, oldest first.
	divergences map[cluster.PartitionID][]divergence
	// seen holds records that a follower read before any owner acknowledged them.
	seen map[origin]string
	// from holds every record ever written at each offset of a follower, newest last.
	from map[cluster.PartitionID]map[cluster.Offset][]taken
	// next is the origin of the records that each node is about to append. An old owner can still hold a batch, which
	// its log will refuse, while the new owner reads.
	next map[*node]origin
	// back is the start of the last batch read from a follower for a fill. filled holds, by offset, the records that
	// may have been restored.
	back   map[cluster.PartitionID]returned
	filled map[cluster.PartitionID]map[cluster.Offset]returned
	// missed is the last gap that was reported to each follower.
	missed map[cluster.PartitionID]missed
	// count is the number of records copied to followers, and returned the number restored to parents.
	count, returned int
}

// divergence is a divergence of a partition's history at an offset, caused by a forced promotion or a lost disk.
type divergence struct {
	history uint64
	at      cluster.Offset
	before  map[cluster.Offset]entry
}

// origin is a record's position in a parent partition.
type origin struct {
	p       cluster.PartitionID
	history uint64
	off     cluster.Offset
}

type missed struct{ from, count cluster.Offset }

type taken struct {
	origin
	key string
}

func newLineage(w *World) *lineage {
	return &lineage{
		w: w, parent: map[cluster.TopicID]cluster.TopicID{}, divergences: map[cluster.PartitionID][]divergence{},
		seen: map[origin]string{},
		from: map[cluster.PartitionID]map[cluster.Offset][]taken{}, next: map[*node]origin{},
		missed: map[cluster.PartitionID]missed{}, back: map[cluster.PartitionID]returned{},
		filled: map[cluster.PartitionID]map[cluster.Offset]returned{},
	}
}

func (g *lineage) made(t cluster.Topic) {
	if t.Follows {
		g.parent[t.ID] = t.Parent
	}
}

func (g *lineage) follows(t cluster.TopicID) bool { return g.parent[t] != 0 }

// name returns a record's ledger ID, which distinguishes a follower's records from its parent's.
func (g *lineage) name(t cluster.TopicID, key string) string {
	if g.follows(t) {
		return fmt.Sprintf("%s of %d", key, t)
	}
	return key
}

// diverged records a divergence. It must run before the ledger drops the records that were left behind.
func (g *lineage) diverged(k moveKey, at cluster.Offset) {
	before := map[cluster.Offset]entry{}
	for off, e := range g.w.ledger.logs[k.p] {
		before[off] = e
	}
	for off := range g.filled[k.p] {
		if off >= at {
			delete(g.filled[k.p], off)
		}
	}
	g.divergences[k.p] = append(g.divergences[k.p], divergence{uint64(k.m), at, before})
}

// record returns the ID of the record that was acknowledged at o.
func (g *lineage) record(o origin) (string, bool) {
	log := g.w.ledger.logs[o.p]
	for _, p := range g.divergences[o.p] {
		if p.history > o.history {
			log = p.before
			break
		}
	}
	e, ok := log[o.off]
	return e.id, ok
}

// appended checks that no follower has read a different record at the offset that an owner acknowledges.
func (g *lineage) appended(p cluster.PartitionID, off cluster.Offset, id string) {
	o := origin{p: p, off: off}
	if ps := g.divergences[p]; len(ps) > 0 {
		o.history = ps[len(ps)-1].history
	}
	if old, ok := g.seen[o]; ok && old != id {
		g.w.violated("I2", "%s is acknowledged at %d of %s, where a follower has read %s", id, off, p, old)
	}
}

// after returns the offset at which a follower must resume in one of its parent's histories, or false if the follower
// is empty.
func (g *lineage) after(child cluster.PartitionID, l *partitionlog.Log, history uint64) (cluster.Offset, bool) {
	end := l.HWM()
	if end == 0 || len(g.from[child][end-1]) == 0 {
		return 0, false
	}
	all := g.from[child][end-1]
	last := all[len(all)-1]
	if recs, err := l.Read(end-1, 1, 1<<20); err == nil && len(recs) > 0 {
		for _, t := range all { // some writes may have been lost
			if t.key == string(recs[0].Key) {
				last = t
			}
		}
	}
	at := last.off + 1
	for _, p := range g.divergences[last.p] {
		if p.history > last.history && p.history <= history {
			at = min(at, p.at)
		}
	}
	return at, true
}

// checkBatch checks each batch that a follower receives: it must hold the parent's records, in order, from the resume
// offset. Records that were restored from this follower (own) must be skipped, and gaps from retention counted.
func (g *lineage) checkBatch(
	n *node, child, parent cluster.PartitionID, a *nodev1.ReadOnResponse, own map[cluster.Offset]bool,
) {
	first := cluster.Offset(a.GetFirst())
	g.next[n] = origin{parent, a.GetHistory(), first}
	l, err := n.store.Log(child)
	if err != nil || len(a.GetRecords()) == 0 {
		return
	}
	var has map[cluster.Offset]string
	if own[first] {
		has = g.w.ledger.read(child, l)
	}
	for i, r := range a.GetRecords() {
		o := origin{parent, a.GetHistory(), first + cluster.Offset(i)}
		was, ok := g.record(o)
		if !ok {
			if was, ok = g.seen[o]; !ok {
				was = string(r.GetKey())
				g.seen[o] = was
			}
		}
		if was != string(r.GetKey()) {
			g.w.violated("follow", "%s gets %s for %s as record %d of %s, which is %s",
				n.id, r.GetKey(), child, o.off, parent, was)
			return
		}
		if back := g.filled[parent][o.off]; own[o.off] && has[back.off] == g.name(child.Topic, back.key) {
			g.w.violated("follow", "%s gets %s for %s, which %s has got back from there",
				n.id, r.GetKey(), child, parent)
			return
		}
	}
	at, began := g.after(child, l, a.GetHistory())
	given := cluster.Offset(0)
	for off := at; began && off < first; off++ {
		if own[off] {
			given++
		}
	}
	keep := g.w.truth.retention[parent.Topic]
	switch {
	case !began:
		if first > 0 && keep == 0 {
			g.w.violated("follow", "%s begins %s at %d of %s, which has all its records", n.id, child, first, parent)
		}
	case first < at:
		g.w.violated("follow", "%s takes %d of %s into %s again, which has all below %d",
			n.id, first, parent, child, at)
	case first > at:
		counted := cluster.Offset(a.GetMissed())
		// If the previous batch was not appended, the follower may have recorded its gap, which is then not repeated.
		if before := g.missed[child]; before.from == at && counted < first-at-given {
			counted += before.count
		}
		if counted != first-at-given || keep == 0 && counted > 0 {
			g.w.violated("follow", "%s passes over %d to %d of %s for %s and counts %d",
				n.id, at, first, parent, child, counted)
		}
		g.missed[child] = missed{at, counted}
	}
}

// taking records what a follower writes, whether or not the write is acknowledged.
func (g *lineage) taking(l simLog, records []store.Record) {
	if !g.follows(l.p.Topic) {
		return
	}
	if g.from[l.p] == nil {
		g.from[l.p] = map[cluster.Offset][]taken{}
	}
	o := g.next[l.n]
	g.count += len(records)
	for i, r := range records {
		at := l.HWM() + cluster.Offset(i)
		g.from[l.p][at] = append(g.from[l.p][at], taken{o, string(r.Key)})
		o.off++
		g.w.ledger.topic[g.name(l.p.Topic, string(r.Key))] = l.p.Topic
	}
}

// behind describes how far a follower lags its parent, or returns "" if it has caught up.
func (g *lineage) behind(n *node, child cluster.PartitionID, l *partitionlog.Log) string {
	if !g.follows(child.Topic) {
		return ""
	}
	parent := cluster.PartitionID{Topic: g.parent[child.Topic], Index: child.Index}
	owner := g.w.node(g.w.truth.owner(parent))
	if owner == nil || owner.lost {
		return ""
	}
	of, err := owner.store.Log(parent)
	if err != nil {
		return fmt.Sprintf("%s: %s does not serve it", parent, owner.id)
	}
	at, _ := g.after(child, l, ^uint64(0))
	for own := g.restoredFrom(child, owner, parent); own[max(at, of.LogStart())]; {
		at = max(at, of.LogStart()) + 1
	}
	if max(at, of.LogStart()) < of.HWM() {
		return fmt.Sprintf("%s on %s has taken %s up to %d of %d", child, n.id, parent, at, of.HWM())
	}
	return ""
}
