package controller

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/dustin/go-humanize/english"
	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// heard keeps the high watermark that an owner reports. The caller holds the lock.
func (s *soft) heard(id cluster.NodeID, p cluster.PartitionID, r reached, owner bool) {
	switch {
	case !owner:
		delete(s.reached[id], p)
	case r.hwm > 0:
		if s.reached[id] == nil {
			s.reached[id] = map[cluster.PartitionID]reached{}
		}
		s.reached[id][p] = r
	}
}

// keepReached forgets what nodes have reported of partitions that they own no more. The caller holds the lock.
func (s *soft) keepReached(r fsm.Reader) {
	for id, of := range s.reached {
		maps.DeleteFunc(of, func(p cluster.PartitionID, was reached) bool {
			a, ok := r.Assignment(p)
			return !ok || a.Owner != id || a.OwnerEpoch != was.epoch
		})
	}
}

// Reached returns the high watermarks that a node itself has reported to this controller, of what it has owned ever since. A node that comes
// back with less on its disk learns from them that the disk is an older one.
func (c *Controller) Reached(id cluster.NodeID) []cluster.PartitionOffset {
	var out []cluster.PartitionOffset
	c.soft.Lock()
	defer c.soft.Unlock()
	c.machine.Read(func(r fsm.Reader) {
		for p, was := range c.soft.reached[id] {
			if a, ok := r.Assignment(p); ok && a.Owner == id && a.OwnerEpoch == was.epoch {
				out = append(out, cluster.PartitionOffset{Partition: p, Offset: was.hwm})
			}
		}
	})
	slices.SortFunc(out, func(a, b cluster.PartitionOffset) int { return a.Partition.Compare(b.Partition) })
	return out
}

// judgeSetBack says what a node has lost with its disk's last days.
func judgeSetBack(j *judge, w world, n cluster.Node, r *planev1.HeartbeatRequest) {
	if r.GetSetBack() == nil {
		return
	}
	j.add(degraded, "naradctl-plane cluster events --node "+string(n.ID),
		"node %s runs on an older copy of its data directory: %s; bring the newer disk back if there is one, else start its agent again to end this notice",
		n.ID, describeSetBack(r.GetSetBack(), w.name))
}

// describeSetBack says in a phrase what is missing.
func describeSetBack(b *planev1.SetBack, name func(cluster.PartitionID) string) string {
	all := partitions(int(b.GetPartitions()))
	if b.GetRecords() == 0 {
		return fmt.Sprintf("what is missing of its %s is not known", all)
	}
	var parts []string
	for _, m := range b.GetMissing() {
		parts = append(parts, fmt.Sprintf("%s: %d", name(wire.PartitionFromProto(m.GetPartition())), m.GetOffset()))
	}
	return fmt.Sprintf("%s or more of %s missing (%s)", english.Plural(int(b.GetRecords()), "record", ""), all, strings.Join(parts, ", "))
}

// noteOlderCopies writes an event of each node and controller that was started on an older copy of its data directory.
func (c *Controller) noteOlderCopies(ctx context.Context) error {
	for _, cmd := range c.olderCopies() {
		if c.Level() < fsm.LevelOf(cmd) {
			return nil // not all controllers know how to write it
		}
		if _, err := c.Propose(ctx, cmd); err != nil {
			return err
		}
	}
	return nil
}

// olderCopies returns the events that are missing.
func (c *Controller) olderCopies() []*storagev1.Command {
	var out []*storagev1.Command
	members := c.backend.Status().Members // before the state is held: a backend may wait for it
	c.soft.Lock()
	defer c.soft.Unlock()
	c.machine.Read(func(r fsm.Reader) {
		add := func(subject, reason, result string, nodes ...string) {
			// An earlier leader may have written it.
			if list, _, _ := r.Events(0, 1, func(e cluster.Event) bool {
				return e.Kind == cluster.EventOlderCopy && e.Subject == subject && e.Reason == reason
			}); len(list) == 0 {
				out = append(out, fsm.Command(&storagev1.NoteEvent{
					Kind: uint32(cluster.EventOlderCopy), Subject: subject, Reason: reason, Result: result, Nodes: nodes,
				}))
			}
		}
		for id, e := range c.soft.sessions {
			if e.found {
				add(string(id), fmt.Sprintf("start with incarnation %d", e.incarnation), describeSetBack(e.report.GetSetBack(), r.PartitionName), string(id))
			}
		}
		for _, m := range members {
			if m.Outdated {
				add(m.Name, "data directory "+m.StoreID, "it must be removed and join again")
			}
		}
	})
	return out
}

// witness is a node that has seen a later revision than there is: most controllers' directories were put back to an earlier time. What
// was decided since is known to the nodes alone, and a new decision could contradict it.
type witness struct {
	node       cluster.NodeID
	seen, have cluster.Revision
}

// String says what is wrong and what to do.
func (w *witness) String() string {
	return fmt.Sprintf("the controllers run on older copies of their data directories: node %s has seen revision %d, and theirs is %d. They decide nothing, "+
		"and agents serve what they have. Bring the newer directories back; if there are none, save a snapshot, stop the controllers, and restore it "+
		"into an empty directory: the agents then say what they hold", w.node, w.seen, w.have)
}

func (w *witness) refusal() error {
	return cluster.Blocked("", "%s", w)
}

// behind refuses a node that has seen more than this state has, which is current as of the call: from then on nothing is decided.
func (c *Controller) behind(id cluster.NodeID, seen cluster.Revision) error {
	if w := c.ahead.Load(); w != nil {
		return w.refusal()
	}
	have := fsm.Get(c.machine, fsm.Reader.Revision)
	if seen <= have {
		return nil
	}
	w := &witness{id, seen, have}
	if c.ahead.CompareAndSwap(nil, w) {
		c.log.Error("the controllers were put back to an earlier time: they decide nothing any more", zap.Stringer("reason", w))
	}
	return w.refusal()
}
