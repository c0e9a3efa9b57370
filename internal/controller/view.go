package controller

import (
	"slices"
	"time"

	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	"github.com/naradctl/naradctl-plane/planner"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// world is one consistent copy of what a round decides on.
type world struct {
	revision cluster.Revision
	nodes    []cluster.Node // by id
	// assignments are those that were asked for, by partition; partitions counts all.
	assignments []cluster.Assignment
	partitions  int
	topics      map[cluster.TopicID]cluster.Topic
	settings    cluster.Settings
	controllers []cluster.Controller
	holds       map[cluster.NodeID]holding
	past        past
}

// holding is what one node has.
type holding struct {
	owned int
	// services counts its partitions of stores beside the log, service is the first one.
	services int
	service  cluster.PartitionID
	// unsalvaged and unopened count copies that were taken over from it.
	unsalvaged, unopened int
	// removal is what the state machine would refuse the removal of a draining node for.
	removal []cluster.Blocker
}

func (c *Controller) revision() uint64 { return uint64(fsm.Get(c.machine, fsm.Reader.Revision)) }

// node returns one node's record.
func (c *Controller) node(id cluster.NodeID) (n cluster.Node, ok bool) {
	c.machine.Read(func(r fsm.Reader) { n, ok = r.Node(id) })
	return n, ok
}

// readWorld copies all assignments, for a plan.
func (c *Controller) readWorld() world {
	return c.readSome(nil)
}

// readMoving is readWorld with the assignments alone that move or wait since a restore: all of a cluster with a million partitions
// are 200 MB.
func (c *Controller) readMoving() world {
	return c.readSome(func(a cluster.Assignment) bool { return a.Moving() || a.Unconfirmed })
}

// readSome copies the assignments that are wanted; nil wants all.
func (c *Controller) readSome(wanted func(cluster.Assignment) bool) world {
	var w world
	c.machine.Read(func(r fsm.Reader) {
		w = summary(r)
		if wanted == nil {
			w.assignments = make([]cluster.Assignment, 0, w.partitions)
		}
		for a := range r.Assignments() {
			if wanted == nil || wanted(a) {
				w.assignments = append(w.assignments, a)
			}
		}
	})
	return w
}

func summary(r fsm.Reader) world {
	ended, _ := r.NewestMoves(recentMoves)
	w := world{
		revision: r.Revision(), nodes: r.Nodes(), settings: r.Settings(), controllers: r.Controllers(), past: judgePast(ended),
		topics: map[cluster.TopicID]cluster.Topic{}, holds: map[cluster.NodeID]holding{},
	}
	for _, t := range r.Topics() {
		w.topics[t.ID] = t
		w.partitions += int(t.Partitions)
		if t.Store == "" {
			continue
		}
		for _, a := range r.TopicAssignments(t.ID) {
			h := w.holds[a.Owner]
			if h.services == 0 {
				h.service = a.Partition
			}
			h.services++
			w.holds[a.Owner] = h
		}
	}
	for _, n := range w.nodes {
		h := w.holds[n.ID]
		h.owned = r.Owned(n.ID)
		h.unsalvaged, h.unopened = r.Held(n.ID)
		if n.Draining {
			h.removal = r.RemovalBlockers(n.ID)
		}
		w.holds[n.ID] = h
	}
	return w
}

// name is a partition's name for people.
func (w world) name(p cluster.PartitionID) string {
	if t, ok := w.topics[p.Topic]; ok {
		return cluster.FormatPartition(t.Name, p.Index)
	}
	return p.String()
}

// partition names a partition in messages for people.
func (w world) partition(p cluster.PartitionID) *planev1.Partition {
	return wire.PartitionWithTopic(p, w.topics[p.Topic].Name)
}

// assignment finds a partition.
func (w world) assignment(p cluster.PartitionID) (cluster.Assignment, bool) {
	i, ok := slices.BinarySearchFunc(w.assignments, p, func(a cluster.Assignment, p cluster.PartitionID) int {
		return a.Partition.Compare(p)
	})
	if !ok {
		return cluster.Assignment{}, false
	}
	return w.assignments[i], true
}

func (w world) node(id cluster.NodeID) (cluster.Node, bool) {
	return find(w.nodes, func(n cluster.Node) bool { return n.ID == id })
}

// readSummary is readWorld without the assignments.
func (c *Controller) readSummary() world { return fsm.Get(c.machine, summary) }

// view is what the planner sees, for a plan that is not carried out. With placing, nodes that joined a moment ago
// receive as well: a new topic moves nothing.
func (c *Controller) view(w world, now time.Time, placing bool) planner.View {
	s := &c.soft
	s.Lock()
	defer s.Unlock()
	c.observeAll(w.nodes, now)
	s.gather(w.nodes, now, c.cfg.LeaseTTL)
	stores := storesOf(w.nodes)
	v := planner.View{
		Keepers:    stores.keepers(),
		Nodes:      make([]planner.Node, 0, len(w.nodes)),
		Partitions: make([]planner.Partition, 0, len(w.assignments)),
	}
	for _, n := range w.nodes {
		p := c.planned(n, w.settings, now)
		p.Settling = p.Settling && !placing
		v.Nodes = append(v.Nodes, p)
	}
	for _, a := range w.assignments {
		v.Partitions = append(v.Partitions, s.planned(a, w.topics[a.Partition.Topic], stores, w.settings.MoveCooldown, now))
	}
	return v
}

// planned is a partition as the planner sees it. The caller holds the lock.
func (s *soft) planned(a cluster.Assignment, t cluster.Topic, stores storeTable, cooldown time.Duration, now time.Time) planner.Partition {
	p := planner.Partition{
		ID: a.Partition, Owner: a.Owner, Target: a.Target, Epoch: a.Epoch, Parent: t.Parent, Store: stores.kind(t.Store, a.Owner), Bytes: s.sizes[a.Partition],
		// A time in the future is not believed: some leader's clock was wrong.
		Cooling: coolUntil(a, cooldown).After(now) && !a.MovedAt.After(now),
	}
	if a.Unconfirmed {
		p.Owner = "" // nobody's yet, since a restore: it stays where it is
	}
	if a.Moving() {
		if e := s.sessions[a.Target]; e != nil {
			p.Stuck = e.stuck[a.Partition] == a.MoveID
			m, _ := e.progress(a)
			p.Staged, p.Bytes = m.Done, max(p.Bytes, m.Total)
		}
	}
	// What was proposed and is not answered yet counts as done: it must not be planned once more. If it fails, the
	// partition is taken over again as it is.
	if q := s.proposed[a.Partition]; q != nil && q.Epoch == a.Epoch {
		p.Target, p.Stuck, p.Staged = q.To, false, 0
	}
	return p
}

// coolUntil is when a partition that moved may move again for balance; zero when it may.
func coolUntil(a cluster.Assignment, cooldown time.Duration) time.Time {
	if a.MovedAt.IsZero() || cooldown <= 0 {
		return time.Time{}
	}
	return a.MovedAt.Add(cooldown)
}
