package sim

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/naradctl/naradctl-plane/consensus"
	"github.com/naradctl/naradctl-plane/consensus/etcdraft"
	leading "github.com/naradctl/naradctl-plane/controller"
	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// restoresEvery selects the seeds that also run the restore scenario.
const restoresEvery = 4

// restores is a scenario in which the only controller is lost again and again, and restored from any earlier backup.
// Meanwhile nodes are down, partitions move, retentions change and topics come and go. A restore rewrites history, so
// truth is not maintained; survival.go has the checks.
type restores struct {
	w       *World
	backups [][]byte
	// bases holds the first revision of each cluster, the current one last.
	bases  []cluster.Revision
	topics int
	survival
}

// runRestores runs the scenario in a new world.
func (w *World) runRestores() {
	r := &restores{w: w, bases: []cluster.Revision{0}, survival: newSurvival()}
	w.restores = r
	if err := r.startController(1, nil); err != nil {
		w.violated("I1", "boot: %v", err)
		return
	}
	for _, n := range w.nodes {
		w.after(2500*time.Millisecond, n.boot) // a cluster without nodes takes the newest feature level
	}
	w.ops.at.life.spawn(r.operate)
	w.ops.at.life.spawn(r.produce)
	w.runUntil(w.between(25*time.Second, 45*time.Second), nil)
	if w.violation != nil {
		return
	}
	w.log("faults end")
	w.faultsOver = true
	for _, n := range w.nodes {
		n.boot()
	}
	// A node that returns needs a few seconds to delete anything.
	w.runUntil(w.now+5*time.Second, nil)
	recovered := func() bool { return w.count%64 == 0 && r.unrecovered() == "" }
	done := w.runUntil(w.now+w.opts.Bound, recovered)
	r.checkSurvival()
	if !done {
		w.violated("liveness", "no recovery within %s: %s", w.opts.Bound, r.unrecovered())
	}
}

// startController replaces the controllers with a single one, which is empty or restored from a backup.
func (r *restores) startController(id uint64, backup []byte) error {
	w := r.w
	for _, old := range w.ctls {
		old.retire()
	}
	name := fmt.Sprintf("c%d", len(r.backups)+1)
	c := &controller{w: w, id: id, host: host(name), clk: w.newClock(), fs: vfs.NewCrashableMem()}
	if backup != nil {
		c.cluster = cluster.ClusterID(fmt.Sprintf("restore%d", len(r.bases)))
	}
	w.ctls = []*controller{c}
	member := consensus.Member{ID: consensus.ID(id), Name: name, Address: name, StoreID: name, Role: consensus.Voter}
	metadata := etcdraft.BootstrapMetadata(string(c.clusterID()), []consensus.Member{member})
	if err := c.open(); err != nil {
		return err
	}
	c.log = etcdraft.NewMemLog(&raftpb.ConfState{Voters: []uint64{id}})
	if backup == nil {
		_, err := c.machine.Apply([]fsm.Entry{{Index: 1, Metadata: metadata}})
		return errors.Join(err, c.machine.Flush(), c.start())
	}
	_, restored, err := c.machine.Import(bytes.NewReader(backup), fsm.Rebirth{
		Metadata: metadata, FirstIndex: 1, Now: time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC).Add(w.now),
		Controller: cluster.Controller{
			Name: cluster.ControllerName(name), RaftID: cluster.RaftID(id), Address: name,
			StoreID: cluster.StoreID(name),
		},
	})
	if err != nil {
		return err
	}
	r.bases = append(r.bases, restored.Base)
	w.log("cluster %s is restored from revision %d", c.cluster, restored.From)
	return c.start()
}

func (r *restores) state() *fsm.Machine { return r.w.ctls[0].machine }

func (r *restores) backUp() error {
	snapshot, err := r.state().Snapshot()
	if err != nil {
		return err
	}
	var file bytes.Buffer
	err = snapshot.WriteBackup(&file, fsm.BackupHeader{ClusterID: r.w.ctls[0].clusterID()})
	r.backups = append(r.backups, file.Bytes())
	return errors.Join(err, snapshot.Close())
}

func (r *restores) restore(backup []byte) error {
	id, err := fsm.NextRaftID(bytes.NewReader(backup))
	if err != nil {
		return err
	}
	r.noteRestore()
	return r.startController(uint64(id), backup)
}

func (r *restores) operate(p *proc) {
	w := r.w
	for len(fsm.Get(r.state(), fsm.Reader.Nodes)) < len(w.nodes) {
		p.sleep(100 * time.Millisecond)
	}
	err := w.ops.retryOnLeader(p, w.ops.settings())
	r.createTopic(p)
	for err = errors.Join(err, r.backUp()); err == nil && !w.faultsOver; {
		err = r.act(p)
		p.sleep(w.between(50*time.Millisecond, 900*time.Millisecond))
	}
	if err != nil {
		w.violated("I1", "operator: %v", err)
	}
}

// act performs one random command or fault.
func (r *restores) act(p *proc) error {
	w := r.w
	topics := fsm.Get(r.state(), fsm.Reader.Topics)
	switch k := w.rng.IntN(106); {
	case w.grows() && len(topics) > 0 && w.rng.IntN(6) == 0:
		return r.undoGrowth(p, pick(w, topics))
	case k >= 103 && len(topics) > 0:
		return r.undoDeletion(p, pick(w, topics))
	case k >= 100 && len(topics) > 0:
		return r.undoExtension(p, pick(w, topics))
	case k < 16:
		return r.backUp()
	case k < 28:
		return r.restore(pick(w, r.backups))
	case k < 42:
		r.crash(pick(w, w.nodes), w.between(0, 10*time.Second))
	case k < 52 && len(topics) < 4 || len(topics) == 0:
		r.createTopic(p)
	case k < 60:
		r.deleteTopic(p, pick(w, topics))
	case k < 82:
		r.setRetention(p, pick(w, topics), pick(w, retentionChoices))
	default:
		t := pick(w, topics)
		_ = r.command(p, func(ctx context.Context, c *leading.Controller) error {
			_, err := c.Moves.StartMove(ctx, &planev1.StartMoveRequest{
				Topic: t.Name, Index: w.rng.Uint32N(t.Partitions), To: string(pick(w, w.nodes).id),
			})
			return err
		})
	}
	return nil
}

// retentionChoices are a few seconds, or outlast the run.
var retentionChoices = []time.Duration{2 * time.Second, 5 * time.Second, time.Hour, time.Hour}

func (r *restores) crash(n *node, down time.Duration) {
	if n.up() && !r.w.faultsOver {
		r.noteCopies(n)
		n.crash(r.w.rng.IntN(2) == 0)
		r.w.after(down, n.boot)
	}
}

func (r *restores) deleteTopic(p *proc, t cluster.Topic) {
	r.w.log("operator: delete topic %s, %d", t.Name, t.ID)
	_ = r.command(p, func(ctx context.Context, c *leading.Controller) error {
		r.noteDeletion(t.ID)
		_, err := c.Propose(ctx, fsm.Command(&storagev1.DeleteTopic{TopicId: uint64(t.ID)}))
		return err
	})
}

func (r *restores) setRetention(p *proc, t cluster.Topic, base time.Duration) {
	retention := r.newRetention(t.Name, base)
	r.w.log("operator: retention of %s, %d: %s", t.Name, t.ID, retention)
	_ = r.command(p, func(ctx context.Context, c *leading.Controller) error {
		req := &planev1.UpdateTopicRequest{Name: t.Name, Retention: durationpb.New(retention)}
		_, err := c.Topics.UpdateTopic(ctx, req)
		return err
	})
}

// undoExtension restores a backup from before a retention was extended, and starts the nodes in any order. Random
// commands rarely leave such a sequence undisturbed.
func (r *restores) undoExtension(p *proc, t cluster.Topic) error {
	w := r.w
	for _, n := range w.nodes {
		n.boot()
	}
	p.sleep(2 * time.Second)
	r.setRetention(p, t, 2*time.Second)
	err := r.backUp()
	r.crash(pick(w, w.nodes), 3*time.Second)
	r.setRetention(p, t, time.Hour)
	p.sleep(2 * time.Second)
	for _, n := range w.nodes {
		r.crash(n, w.between(time.Second, 5*time.Second))
	}
	if err != nil || w.faultsOver {
		return err
	}
	err = r.restore(r.backups[len(r.backups)-1])
	p.sleep(8 * time.Second)
	return err
}

// undoDeletion restores a backup from before a topic's deletion, uses the topic, and restores one from after it.
func (r *restores) undoDeletion(p *proc, t cluster.Topic) error {
	err := r.backUp()
	for _, n := range r.w.nodes {
		r.crash(n, time.Second)
	}
	r.deleteTopic(p, t)
	if err = errors.Join(err, r.backUp()); err != nil {
		return err
	}
	for _, backup := range r.backups[len(r.backups)-2:] {
		if !r.w.faultsOver {
			err = errors.Join(err, r.restore(backup))
		}
		p.sleep(5 * time.Second)
	}
	return err
}

// command runs fn on the controller without the network, so that commands take effect in the order they are given.
func (r *restores) command(p *proc, fn func(context.Context, *leading.Controller) error) (err error) {
	c, done := r.w.ctls[0], false
	c.life.spawn(func(q *proc) {
		err, done = c.operate(q, fn), true
	})
	for !done {
		p.sleep(20 * time.Millisecond)
	}
	return err
}

func (r *restores) createTopic(p *proc) {
	r.topics++
	name := fmt.Sprintf("t%d", r.topics)
	req := &planev1.CreateTopicRequest{
		Name: name, Partitions: 1 + r.w.rng.Uint32N(2),
		Retention: durationpb.New(r.newRetention(name, pick(r.w, retentionChoices))),
	}
	r.w.log("operator: topic %s, retention %s", req.Name, req.Retention.AsDuration())
	_ = r.command(p, func(ctx context.Context, c *leading.Controller) error {
		_, err := c.Topics.CreateTopic(ctx, req)
		return err
	})
}

// produce gives records to random nodes, for topics that those nodes route.
func (r *restores) produce(p *proc) {
	w := r.w
	for !w.faultsOver {
		p.sleep(w.between(50*time.Millisecond, 400*time.Millisecond))
		n := pick(w, w.nodes)
		if !n.up() {
			continue
		}
		var routed []cluster.Topic
		for i := range r.topics {
			if t, ok := n.router.Topic(fmt.Sprintf("t%d", i+1)); ok {
				routed = append(routed, t)
			}
		}
		if len(routed) == 0 {
			continue
		}
		t, key := pick(w, routed), fmt.Sprintf("<%d>", len(r.acked))
		req := &nodev1.ProduceRequest{
			Topic: t.Name, Records: []*nodev1.ProduceRecord{{Key: []byte(key), Value: make([]byte, 100)}},
			Queue: true, // a direct append would have to run in a proc of the node
		}
		if _, err := n.plane.Data().Produce(context.Background(), req); err == nil {
			r.acked = append(r.acked, acknowledged{key, t, r.clusterAt(n.router.Revision()), n.id})
		}
	}
}

// clusterAt returns the index of the cluster that a revision belongs to.
func (r *restores) clusterAt(revision cluster.Revision) int {
	i, found := slices.BinarySearch(r.bases, revision)
	if found {
		return i
	}
	return i - 1
}

// unrecovered names a node that has not joined the last cluster, or a topic with records that is not served again.
func (r *restores) unrecovered() (why string) {
	r.state().Read(func(s fsm.Reader) {
		for _, n := range r.w.nodes {
			if known, _ := s.Node(n.id); !n.registered || known.Status != cluster.NodeAlive || known.Unclaimed ||
				n.evidence.memory.Waiting {
				why = fmt.Sprintf("%s has not joined", n.id)
				return
			}
			copies, _ := n.all.Copies()
			for _, c := range copies {
				a, exists := s.Assignment(c.Partition)
				if _, deleted := r.deletedIn[c.Partition.Topic]; !deleted && (!exists || a.Unconfirmed || !a.Opened) {
					why = fmt.Sprintf("%s has a %s copy of %s, whose assignment is %+v", n.id, c.Place, c.Partition, a)
				}
			}
		}
	})
	return why
}

// count returns the number of restores. r may be nil.
func (r *restores) count() int {
	if r == nil {
		return 0
	}
	return len(r.bases) - 1
}
