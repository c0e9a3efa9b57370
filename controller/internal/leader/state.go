package leader

import (
	"github.com/naradctl/naradctl-plane/controller/internal/snapshot"
	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/feature"
)

// stateReader has the reads of the replicated state that several services share. The reads are local: call Confirm or
// Barrier first if they must be linearizable.
type stateReader struct{ machine *fsm.Machine }

// accessList returns the replicated access list.
func (s *stateReader) accessList() cluster.Access { return fsm.Get(s.machine, fsm.Reader.Access) }

// restored returns the record of the backups that this cluster was restored from.
func (s *stateReader) restored() cluster.Restored { return fsm.Get(s.machine, fsm.Reader.Restored) }

func (s *stateReader) partition(req partitionRequest) (a cluster.Assignment, err error) {
	s.machine.Read(func(r fsm.Reader) {
		t, known := r.TopicByName(req.GetTopic())
		if !known {
			err = cluster.NoTopic(req.GetTopic())
			return
		}
		var found bool
		if a, found = r.Assignment(cluster.PartitionID{Topic: t.ID, Index: req.GetIndex()}); !found {
			err = cluster.NotFound("topic %s has %s; there is no partition %d",
				t.Name, partitions(int(t.Partitions)), req.GetIndex())
		}
	})
	return a, err
}

// revertible reports whether the source of a flipped move could take the partition back now.
func (s *stateReader) revertible(p cluster.PartitionID, move cluster.MoveID) (ok bool) {
	s.machine.Read(func(r fsm.Reader) {
		a, _ := r.Assignment(p)
		o, _ := r.Outcome(p, move)
		source, _ := r.Node(o.Source)
		ok = stateHas(r, feature.Rollback) && r.Revertible(a, o) && source.Status == cluster.NodeAlive
	})
	return ok
}

// readMembers returns the state without topics and partitions.
func (s *stateReader) readMembers() (w snapshot.State) {
	s.machine.Read(func(r fsm.Reader) {
		w = snapshot.State{
			Revision: r.Revision(), Nodes: r.Nodes(), Settings: r.Settings(), Controllers: r.Controllers(),
		}
	})
	return w
}

func (s *stateReader) revision() uint64 { return uint64(fsm.Get(s.machine, fsm.Reader.Revision)) }

// node returns one node's record.
func (s *stateReader) node(id cluster.NodeID) (n cluster.Node, ok bool) {
	s.machine.Read(func(r fsm.Reader) { n, ok = r.Node(id) })
	return n, ok
}

func (s *stateReader) readSummary() snapshot.State { return fsm.Get(s.machine, snapshot.Summary) }

func (s *stateReader) readUnsettled() snapshot.State { return fsm.Get(s.machine, snapshot.Unsettled) }

func (s *stateReader) readFull() snapshot.State { return fsm.Get(s.machine, snapshot.Full) }

func (s *stateReader) topicByName(name string) (t cluster.Topic, ok bool) {
	s.machine.Read(func(r fsm.Reader) { t, ok = r.TopicByName(name) })
	return t, ok
}

// Level returns the feature level, which determines the commands and fields that the controllers may use. The leader
// does not raise it for a feature that no operator has asked for.
func (s *stateReader) Level() fsm.Level { return fsm.Get(s.machine, fsm.Reader.Level) }

// has reports whether the feature level includes a behavior.
func (s *stateReader) has(f feature.Cluster) bool { return s.Level() >= fsm.Level(f) }

// stateHas is like has, for a caller that is already reading the state.
func stateHas(r fsm.Reader, f feature.Cluster) bool { return r.Level() >= fsm.Level(f) }
