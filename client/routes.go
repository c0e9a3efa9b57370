package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// routes caches the partition owners of each topic in use. The first call for a topic starts a watch for it. Safe for
// concurrent use.
type routes struct {
	c    *Client
	ctx  context.Context // bounds the lifetime of the watches
	end  context.CancelFunc
	wg   sync.WaitGroup
	lock sync.Mutex
	of   map[string]*table
	// pins counts the pins of all tables.
	pins atomic.Int64
}

func newRoutes(c *Client) *routes {
	r := &routes{c: c, of: map[string]*table{}}
	r.ctx, r.end = context.WithCancel(context.Background())
	return r
}

func (r *routes) close() {
	r.lock.Lock() // table must not start a watch during the wait below
	r.end()
	r.lock.Unlock()
	r.wg.Wait()
}

// agents returns the addresses to try for a request: the topic's owners, then other live nodes, then draining nodes. It
// waits for the first routes until ctx ends or no controller can be reached.
//
// The first address is the node for the request's keys or partition, the node for long polls, or else the owner of a
// random partition.
func (r *routes) agents(ctx context.Context, req proto.Message) ([]string, error) {
	topic := ""
	if t, ok := req.(interface{ GetTopic() string }); ok {
		topic = t.GetTopic()
	}
	t, err := r.table(topic, req)
	if err != nil {
		return nil, err
	}
	first := func() string { return t.ownerUnlessDraining(rand.Uint64()) }
	switch req := req.(type) {
	case *nodev1.ProduceRequest:
		first = func() string {
			if node := t.nodeFor(req.GetRecords()); node != "" {
				return node
			}
			return t.ownerUnlessDraining(t.sticky(time.Now()))
		}
	case *nodev1.ConsumeRequest:
		if req.GetWait().AsDuration() > 0 {
			first = func() string { return t.ownerUnlessDraining(t.pollNumber.Load()) }
		}
	case interface{ GetPartition() uint32 }:
		first = func() string { return t.mu.owners[req.GetPartition()] }
	}
	return t.agents(ctx, r.c.opts.Patience, first)
}

// table returns the routes of a topic. req is the request that needs them; only its type matters.
func (r *routes) table(topic string, req proto.Message) (*table, error) {
	r.lock.Lock()
	defer r.lock.Unlock()
	if len(r.c.opts.Controllers) == 0 {
		return nil, errors.New("client: the routes need Options.Controllers")
	}
	if r.ctx.Err() != nil {
		return nil, errClientClosed
	}
	t := r.of[topic]
	if t == nil {
		t = newTable()
		r.of[topic] = t
		purpose := cmp.Or(proto.MessageName(req), "unknown")
		r.wg.Go(func() { r.follow(t, topic, purpose) })
	}
	return t, nil
}

// table is the routes of one topic.
type table struct {
	// pollNumber selects the partition whose owner serves long polls; see routes.consumed.
	pollNumber atomic.Uint64

	mu struct {
		sync.Mutex
		changed chan struct{} // closed when the routes or failed change
		known   bool          // the first snapshot has arrived
		failed  error         // the watch's latest error
		nodes   map[string]*planev1.Node
		owners  map[uint32]string
		service serviceRoutes
		pins    map[uint64]pin // by the key's hash
		swept   time.Time      // when expired pins were last removed
		ranked  [][]string     // addresses by preference; nil if outdated

		number uint64 // selects the partition for keyless records until since+stickyFor
		since  time.Time
	}
}

// stickyFor is how long records without a key go to the same agent. A busy connection answers sooner than an idle one,
// and the period is short enough for partitions to fill evenly.
const stickyFor = 10 * time.Millisecond

// sticky returns the number that selects the partition for records without a key. The caller holds the lock.
func (t *table) sticky(now time.Time) uint64 {
	if now.Sub(t.mu.since) > stickyFor {
		t.mu.number, t.mu.since = rand.Uint64(), now
	}
	return t.mu.number
}

func newTable() *table {
	t := &table{}
	t.pollNumber.Store(rand.Uint64())
	t.mu.changed = make(chan struct{})
	t.mu.pins = map[uint64]pin{}
	t.mu.service.addresses = map[nodeStore]string{}
	return t
}

// owner returns the owner of partition number modulo the partition count. The caller holds the lock.
func (t *table) owner(number uint64) string {
	if len(t.mu.owners) == 0 {
		return ""
	}
	return t.mu.owners[uint32(number%uint64(len(t.mu.owners)))]
}

// ownerUnlessDraining is like owner, but returns "" for a draining node.
func (t *table) ownerUnlessDraining(number uint64) string {
	if o := t.owner(number); !t.mu.nodes[o].GetDraining() {
		return o
	}
	return ""
}

// follow keeps a table up to date until the client closes. If the watch is refused before its first event, the table
// is dropped, so that the next call asks again instead of repeating a stale refusal.
func (r *routes) follow(t *table, topic string, purpose protoreflect.FullName) {
	ctx, end := context.WithCancel(r.ctx)
	defer end()
	known := false
	failed := func(err error) {
		if !known && (denied(err) || refused(err)) {
			r.lock.Lock()
			delete(r.of, topic)
			r.lock.Unlock()
			end()
		}
		t.fail(err)
	}
	o := WatchOptions{}
	if topic != "" {
		o.Topics = []string{topic}
	}
	// A revocation ends the watch. The next watch retries until access is granted again.
	for again := true; again; {
		for e, err := range r.c.watchRoutes(ctx, o, purpose, failed, t.reconnecting) {
			again = denied(err)
			switch {
			case err == nil:
				known = true
				t.apply(e)
			case ctx.Err() == nil, r.ctx.Err() != nil:
				// An error is not reported again if failed itself has cancelled ctx.
				failed(err)
			}
		}
	}
}

func (t *table) update(fn func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	fn()
	close(t.mu.changed)
	t.mu.changed = make(chan struct{})
}

func (t *table) fail(err error) {
	t.update(func() {
		t.mu.failed = err
		if ReasonOf(err) == planev1.ErrorReason_ERROR_REASON_FORBIDDEN {
			t.mu.service.denial = err
		}
	})
}

// reconnecting records that the watch has no stream, and reports whether the next stream must begin with a snapshot.
// For a store's topic, the snapshot signals the end of the outage, and supplies what an older controller has omitted.
func (t *table) reconnecting() (snapshot bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.mu.service.disconnected.IsZero() {
		t.mu.service.disconnected = time.Now()
	}
	return t.mu.service.topic.GetStore() != ""
}

func (t *table) apply(e Event) {
	t.update(func() {
		t.mu.known, t.mu.ranked = true, nil
		if e.Reset {
			t.mu.nodes, t.mu.owners = map[string]*planev1.Node{}, map[uint32]string{}
		}
		for _, c := range e.Changes {
			switch c := c.GetChange().(type) {
			case *planev1.Change_Node:
				t.mu.nodes[c.Node.GetNodeId()] = c.Node
			case *planev1.Change_NodeRemoved:
				delete(t.mu.nodes, c.NodeRemoved)
			case *planev1.Change_Assignment:
				t.mu.owners[c.Assignment.GetPartition().GetIndex()] = c.Assignment.GetOwner()
			case *planev1.Change_TopicRemoved:
				if c.TopicRemoved == t.mu.service.topic.GetTopicId() {
					clear(t.mu.owners)
				}
			}
		}
		t.mu.service.apply(e)
	})
}

// agents waits for the first snapshot and returns the agents in order of preference. It waits until ctx ends while
// there is no leader, but only for patience while no controller answers.
func (t *table) agents(ctx context.Context, patience time.Duration, first func() string) ([]string, error) {
	start := time.Now()
	for {
		list, wait, err := t.currentAgents(first)
		switch {
		case list != nil:
			return list, nil
		case givesUp(err, time.Since(start) >= patience):
			return nil, fmt.Errorf("find the agents: %w", err)
		}
		select {
		case <-wait:
		case <-ctx.Done():
			if err == nil {
				err = ctx.Err()
			}
			return nil, fmt.Errorf("find the agents: %w", err)
		}
	}
}

// givesUp reports whether a call stops waiting for its first routes after the watch's error err, which may be nil.
func givesUp(err error, patienceEnded bool) bool {
	return denied(err) || refused(err) ||
		err != nil && ReasonOf(err) != planev1.ErrorReason_ERROR_REASON_NO_LEADER && patienceEnded
}

// ErrNoAgent means that the cluster has no live node.
var ErrNoAgent = errors.New("no node is alive")

// currentAgents returns the agents, starting with the node that first returns. If there are none, it returns the reason
// and a channel that is closed at the next change.
func (t *table) currentAgents(first func() string) ([]string, <-chan struct{}, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.mu.known {
		return nil, t.mu.changed, t.mu.failed
	}
	if t.mu.ranked == nil {
		t.rank()
	}
	list := make([]string, 0, len(t.mu.nodes))
	address := t.mu.nodes[first()].GetAddress()
	for _, rank := range t.mu.ranked {
		// All clients fail over from an agent to the same successor, so a key's records end up in one queue.
		at, _ := slices.BinarySearch(rank, address)
		if address == "" {
			at = rand.IntN(max(len(rank), 1))
		}
		list = append(append(list, rank[at:]...), rank[:at]...)
	}
	if i := slices.Index(list, address); i > 0 {
		copy(list[1:], list[:i])
		list[0] = address
	}
	if len(list) == 0 {
		return nil, t.mu.changed, ErrNoAgent
	}
	return list, t.mu.changed, nil
}

// rank groups the live agents into owners, other nodes and draining nodes.
func (t *table) rank() {
	owners := map[string]bool{}
	for _, o := range t.mu.owners {
		owners[o] = true
	}
	t.mu.ranked = make([][]string, 3)
	for id, n := range t.mu.nodes {
		rank := 1
		switch {
		case n.GetStatus() != planev1.NodeStatus_NODE_STATUS_ALIVE:
			continue
		case n.GetDraining():
			rank = 2
		case owners[id]:
			rank = 0
		}
		t.mu.ranked[rank] = append(t.mu.ranked[rank], n.GetAddress())
	}
	for _, rank := range t.mu.ranked {
		slices.Sort(rank)
	}
}
