package dataplane

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/extension"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// Route identifies the node that serves a partition.
type Route struct {
	Partition cluster.PartitionID
	Owner     cluster.NodeID
	Epoch     cluster.Epoch
	// Granted is set while a handoff is granted: the partition is frozen or about to be.
	Granted bool
	// Address is the owner's host:port; empty when the owner is not known.
	Address string
	// Alive is false when the owner was declared dead or is not known.
	Alive bool
}

// Router holds the topics and routes, so that a request finds a partition's owner without asking a controller. The
// agent's watch updates the Router, and the Service reads it. It is safe for concurrent use.
type Router struct {
	mu struct {
		sync.RWMutex
		revision cluster.Revision
		changed  chan struct{}
		// routesChanged is like changed, but ignores updates of assignments that leave their routes as they are.
		routesChanged chan struct{}
		nodes         map[cluster.NodeID]cluster.Node
		topics        map[cluster.TopicID]*topicRoutes
		names         map[string]*topicRoutes
		// restored describes the backup that the controllers were restored from, if any.
		restored cluster.Restored
		removals removals
		// keepsQueues is nil unless KeepQueues was called.
		keepsQueues func(cluster.TopicID) bool
	}
}

// topicRoutes holds one topic's routes. An entry without an owner is unknown.
type topicRoutes struct {
	topic cluster.Topic
	parts []routeAssignment
	// next is the round robin's position.
	next atomic.Uint64
	// near and far are the current runs of keyless records, for local partitions and for any partition.
	near, far stickyPartition
	// changed is closed when the topic or one of its routes changes. It is nil if there are no waiters.
	changed chan struct{}
}

// stickyPartition is the partition that currently receives keyless records, and how much it has received.
type stickyPartition struct {
	sync.Mutex
	at           uint32
	count, bytes int
}

func (t *topicRoutes) wake() {
	if t.changed != nil {
		close(t.changed)
		t.changed = nil
	}
}

// routeAssignment is the part of an assignment that routing needs.
type routeAssignment struct {
	owner   cluster.NodeID
	epoch   cluster.Epoch
	granted bool
	// unconfirmed means that the owner comes from a restored backup.
	unconfirmed bool
}

func assignedOf(a *cluster.Assignment) routeAssignment {
	return routeAssignment{a.Owner, a.Epoch, a.Granted, a.Unconfirmed}
}

// NewRouter returns an empty router.
func NewRouter() *Router {
	r := &Router{}
	r.mu.changed = make(chan struct{})
	r.mu.routesChanged = make(chan struct{})
	r.mu.removals = newRemovals()
	r.clear()
	return r
}

func (r *Router) clear() {
	r.mu.nodes = map[cluster.NodeID]cluster.Node{}
	r.mu.topics = map[cluster.TopicID]*topicRoutes{}
	r.mu.names = map[string]*topicRoutes{}
}

// Apply applies a full snapshot (reset) or one complete revision. It ignores older input from a lagging controller,
// which would roll routes back and could make Gone report a new topic as deleted.
func (r *Router) Apply(reset bool, rev cluster.Revision, changes []cluster.Change) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if rev < r.mu.revision || (rev == r.mu.revision && !reset && rev != 0) {
		return
	}
	r.mu.revision = rev
	var before map[cluster.TopicID]*topicRoutes
	if reset {
		before = r.mu.topics
		r.clear()
	}
	affected := reset
	for i := range changes {
		affected = affected || !r.repeatsRoute(changes[i].Assignment)
		r.fold(&changes[i])
	}
	for id, t := range before {
		t.wake()
		if now, ok := r.mu.topics[id]; ok {
			now.next.Store(t.next.Load())
		}
	}
	if reset || len(changes) > 0 {
		close(r.mu.changed)
		r.mu.changed = make(chan struct{})
	}
	if affected {
		close(r.mu.routesChanged)
		r.mu.routesChanged = make(chan struct{})
	}
}

// repeatsRoute reports whether the router already has the route of a, which may be nil. The caller holds the lock.
func (r *Router) repeatsRoute(a *cluster.Assignment) bool {
	if a == nil {
		return false
	}
	t, ok := r.mu.topics[a.Partition.Topic]
	return ok && int(a.Partition.Index) < len(t.parts) && t.parts[a.Partition.Index] == assignedOf(a)
}

// wakeAll wakes the waiters of all topics. The caller holds the lock, so they see the complete revision.
func (r *Router) wakeAll() {
	for _, t := range r.mu.topics {
		t.wake()
	}
}

func (r *Router) fold(c *cluster.Change) {
	switch {
	case c.Node != nil:
		r.mu.nodes[c.Node.ID] = *c.Node
		r.wakeAll()
	case c.NodeRemoved != "":
		delete(r.mu.nodes, c.NodeRemoved)
		r.wakeAll()
	case c.Topic != nil:
		t := r.entry(c.Topic.ID)
		t.topic = *c.Topic
		r.mu.removals.forget(c.Topic.ID)
		t.wake()
		r.mu.names[c.Topic.Name] = t
	case c.TopicRemoved != 0:
		if r.mu.keepsQueues == nil || !r.mu.keepsQueues(c.TopicRemoved) {
			r.mu.removals.noteDeleted(c.TopicRemoved, fmt.Sprintf("the watch showed it at revision %d", r.mu.revision))
		}
		if t, ok := r.mu.topics[c.TopicRemoved]; ok {
			t.wake()
			delete(r.mu.topics, c.TopicRemoved)
			if r.mu.names[t.topic.Name] == t {
				delete(r.mu.names, t.topic.Name)
			}
		}
	case c.Assignment != nil:
		a := c.Assignment
		if a.Partition.Index >= cluster.MaxPartitions {
			return
		}
		t := r.entry(a.Partition.Topic)
		if n := int(a.Partition.Index) + 1; n > len(t.parts) {
			t.parts = slices.Grow(t.parts, n-len(t.parts))[:n]
		}
		t.wake()
		t.parts[a.Partition.Index] = assignedOf(a)
	case c.AssignmentRemoved != nil:
		p := *c.AssignmentRemoved
		if t, ok := r.mu.topics[p.Topic]; ok && int(p.Index) < len(t.parts) {
			t.wake()
			t.parts[p.Index] = routeAssignment{}
		}
		// If an earlier change in this revision removed the topic, there is nothing to do.
	case c.Restored != nil:
		if !c.Restored.Same(r.mu.restored) {
			r.mu.removals = newRemovals() // a restore can undo a deletion
		}
		r.mu.restored = *c.Restored
	}
}

// entry returns the topic's entry; assignments may come before their topic's record.
func (r *Router) entry(id cluster.TopicID) *topicRoutes {
	t, ok := r.mu.topics[id]
	if !ok {
		t = &topicRoutes{}
		r.mu.topics[id] = t
	}
	return t
}

// Changed returns a channel that is closed when the routes next change. Call it before reading the routes.
func (r *Router) Changed() <-chan struct{} {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.mu.changed
}

// routesChanged is like Changed, but ignores updates of assignments that affect no route. Otherwise each report of an
// opened partition would wake the deliveries of all other partitions, at a cost that is quadratic in a topic's size.
func (r *Router) routesChanged() <-chan struct{} {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.mu.routesChanged
}

// TopicChanged is like Changed, but only for changes to one topic or to any node. Waiting consumers are therefore not
// woken by other topics.
func (r *Router) TopicChanged(id cluster.TopicID) <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	t, ok := r.mu.topics[id]
	if !ok {
		return r.mu.changed
	}
	if t.changed == nil {
		t.changed = make(chan struct{})
	}
	return t.changed
}

// Revision returns the last applied revision, or zero.
func (r *Router) Revision() cluster.Revision {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return r.mu.revision
}

// Topic returns a topic by name.
func (r *Router) Topic(name string) (cluster.Topic, bool) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	t, ok := r.mu.names[name]
	if !ok {
		return cluster.Topic{}, false
	}
	return t.topic, true
}

// TopicByID returns a topic by ID, or false if its record has not arrived.
func (r *Router) TopicByID(id cluster.TopicID) (cluster.Topic, bool) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	t, ok := r.mu.topics[id]
	if !ok || t.topic.ID != id {
		return cluster.Topic{}, false
	}
	return t.topic, true
}

var _ extension.OwnerFinder = (*Router)(nil)

// ConfirmedOwner returns a partition's owner and epoch, or false if it is unknown or unconfirmed after a restore.
func (r *Router) ConfirmedOwner(p cluster.PartitionID) (cluster.NodeID, cluster.Epoch, bool) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	t, ok := r.mu.topics[p.Topic]
	if !ok || int(p.Index) >= len(t.parts) {
		return "", 0, false
	}
	a := t.parts[p.Index]
	return a.owner, a.epoch, a.owner != "" && !a.unconfirmed
}

// nameOf returns a partition's display name.
func (r *Router) nameOf(p cluster.PartitionID) string {
	if t, ok := r.TopicByID(p.Topic); ok {
		return cluster.FormatPartition(t.Name, p.Index)
	}
	return p.String()
}

// following returns the topics that follow others.
func (r *Router) following() []cluster.Topic {
	r.mu.RLock()
	defer r.mu.RUnlock()
	var out []cluster.Topic
	for _, t := range r.mu.topics {
		if t.topic.Follows {
			out = append(out, t.topic)
		}
	}
	return out
}

// Address returns a node's address, or false if the node is unknown.
func (r *Router) Address(id cluster.NodeID) (string, bool) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	n, ok := r.mu.nodes[id]
	return n.Address, ok
}

// Addresses returns the addresses of all nodes.
func (r *Router) Addresses() []string {
	r.mu.RLock()
	defer r.mu.RUnlock()
	out := make([]string, 0, len(r.mu.nodes))
	for _, n := range r.mu.nodes {
		out = append(out, n.Address)
	}
	return out
}

// Follows reports whether child follows parent. An unknown child counts as following, unless it was certainly deleted.
func (r *Router) Follows(child, parent cluster.TopicID) bool {
	t, ok := r.TopicByID(child)
	if !ok {
		if r.Gone(child) {
			return false
		}
		r.missesFollower(child)
		return true
	}
	return t.Follows && t.Parent == parent
}

// topicWait limits how long a request waits for an unknown topic. A client may use a topic that it just created before
// the agent's watch has delivered it.
const topicWait = time.Second

// Await returns a topic by name, waiting briefly if it is unknown. It fails with ReasonNotFound, with a retryable error
// if the agent has no topics yet, or with ReasonInvalid if the topic is not in the log store.
func (r *Router) Await(ctx context.Context, name string) (cluster.Topic, error) {
	for end := time.Now().Add(topicWait); ; {
		changed := r.Changed()
		if t, ok := r.Topic(name); ok && t.Partitions > 0 {
			if t.Store != "" {
				return t, cluster.Invalid("topic",
					"%s is kept by the store %s: connect to that store directly, on the host that owns the partition",
					name, t.Store)
			}
			return t, nil
		}
		if rev := r.Revision(); rev == 0 || wait(ctx, changed, end) {
			return cluster.Topic{}, unknownTopic(rev, name)
		}
		if ctx.Err() != nil {
			return cluster.Topic{}, ctx.Err()
		}
	}
}

// unknownTopic returns the error for a topic that is missing at revision rev.
func unknownTopic(rev cluster.Revision, name string) error {
	if rev == 0 {
		return retryLater(cluster.CauseMetadataPending, "the agent has not received the list of topics yet")
	}
	return cluster.NoTopic(name)
}

// Gone reports whether a topic no longer exists. A topic's ID is the revision of creation, so a topic absent from
// routes of that or a later revision is gone, unless a restore may have lost the topic. Gone does not justify dropping
// queued records.
func (r *Router) Gone(id cluster.TopicID) bool {
	r.mu.RLock()
	defer r.mu.RUnlock()
	_, ok := r.mu.topics[id]
	_, deleted := r.mu.removals.deleted[id]
	return !ok && (deleted || r.mu.revision >= cluster.Revision(id) && !r.mu.restored.Predates(cluster.Revision(id)))
}

// Route returns a partition's route; false when it is not known.
func (r *Router) Route(p cluster.PartitionID) (Route, bool) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	t, ok := r.mu.topics[p.Topic]
	if !ok {
		return Route{}, false
	}
	return r.route(t, p)
}

// Routes returns the known routes of a topic, by index.
func (r *Router) Routes(id cluster.TopicID) []Route {
	r.mu.RLock()
	defer r.mu.RUnlock()
	t, ok := r.mu.topics[id]
	if !ok {
		return nil
	}
	out := make([]Route, 0, len(t.parts))
	for i := range t.parts {
		if route, ok := r.route(t, cluster.PartitionID{Topic: id, Index: uint32(i)}); ok {
			out = append(out, route)
		}
	}
	return out
}

func (r *Router) route(t *topicRoutes, p cluster.PartitionID) (Route, bool) {
	if int(p.Index) >= len(t.parts) || t.parts[p.Index].owner == "" {
		return Route{}, false
	}
	a := t.parts[p.Index]
	route := Route{Partition: p, Owner: a.owner, Epoch: a.epoch, Granted: a.granted}
	if n, ok := r.mu.nodes[a.owner]; ok {
		route.Address = n.Address
		route.Alive = n.Status == cluster.NodeAlive
	}
	return route, true
}

// withOwner returns route with another owner, to follow a hint that is newer than the routes.
func (r *Router) withOwner(route Route, owner cluster.NodeID, epoch cluster.Epoch) (Route, bool) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	n, ok := r.mu.nodes[owner]
	if !ok {
		return route, false
	}
	route.Owner, route.Epoch, route.Granted = owner, epoch, false
	route.Address, route.Alive = n.Address, n.Status == cluster.NodeAlive
	return route, true
}

// PartitionOf returns the partition index of a key: xxhash64(key) mod partitions.
func PartitionOf(key []byte, partitions uint32) uint32 {
	return uint32(xxhash.Sum64(key) % uint64(partitions))
}

// maxPick limits how many partitions the round robin tries.
const maxPick = 1024

// Consecutive keyless records go to one partition, up to these limits. Each partition that a request touches costs a
// synced append, and later a synced commit for each consumer group. Kafka's sticky partitioner does the same (KIP-480).
const (
	runBytes   = 64 << 10
	runRecords = 100
)

// place chooses a partition for each record. Keyed records are hashed. Keyless ones go in runs, round robin, to
// partitions that are alive, not frozen and not avoided, preferring those of node near. If none is available, any is
// used, since the record can wait in the queue. avoid must not call the router.
func (r *Router) place(
	id cluster.TopicID, records []store.Record, near cluster.NodeID, avoid func(cluster.PartitionID) bool,
) ([]uint32, error) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	t, ok := r.mu.topics[id]
	if !ok || t.topic.Partitions == 0 {
		return nil, unknownTopic(r.mu.revision, fmt.Sprint(id))
	}
	out := make([]uint32, len(records))
	run, first := &t.far, avoid
	if near != "" {
		run, first = &t.near, func(p cluster.PartitionID) bool { return t.parts[p.Index].owner != near || avoid(p) }
	}
	run.Lock()
	defer run.Unlock()
	if run.count > 0 && !r.available(t, run.at, first) {
		run.count = 0
	}
	for i := range records {
		if k := records[i].Key; len(k) > 0 {
			out[i] = PartitionOf(k, t.topic.Partitions)
			continue
		}
		size := len(records[i].Value)
		if run.count == 0 || run.count == runRecords || run.bytes+size > runBytes {
			if run.at, ok = r.pick(t, first); !ok {
				if run.at, ok = r.pick(t, avoid); !ok {
					run.at = uint32(t.next.Add(1) % uint64(t.topic.Partitions))
				}
			}
			run.count, run.bytes = 0, 0
		}
		out[i] = run.at
		run.count, run.bytes = run.count+1, run.bytes+size
	}
	return out, nil
}

// available reports whether a partition is alive, not frozen and not avoided.
func (r *Router) available(t *topicRoutes, i uint32, avoid func(cluster.PartitionID) bool) bool {
	p := cluster.PartitionID{Topic: t.topic.ID, Index: i}
	route, ok := r.route(t, p)
	return ok && route.Alive && !route.Granted && !avoid(p)
}

// pickOther chooses an available partition of a topic by round robin, or returns false.
func (r *Router) pickOther(id cluster.TopicID, avoid func(cluster.PartitionID) bool) (Route, bool) {
	r.mu.RLock()
	defer r.mu.RUnlock()
	t, ok := r.mu.topics[id]
	if !ok {
		return Route{}, false
	}
	i, ok := r.pick(t, avoid)
	if !ok {
		return Route{}, false
	}
	return r.route(t, cluster.PartitionID{Topic: id, Index: i})
}

func (r *Router) pick(t *topicRoutes, avoid func(cluster.PartitionID) bool) (uint32, bool) {
	n := uint64(t.topic.Partitions)
	for range min(n, maxPick) {
		if i := uint32(t.next.Add(1) % n); r.available(t, i, avoid) {
			return i, true
		}
	}
	return 0, false
}
