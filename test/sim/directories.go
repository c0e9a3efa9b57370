package sim

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	leading "github.com/naradctl/naradctl-plane/controller"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/nodeagent/directory"
	"github.com/naradctl/naradctl-plane/nodeagent/stores"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/transfer"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// fastDisk returns the parent directory for a run's real files: /dev/shm if it exists, or "" for the default.
func fastDisk() string {
	if info, err := os.Stat("/dev/shm"); err == nil && info.IsDir() {
		return "/dev/shm"
	}
	return ""
}

// openDirectories opens the directory store and combines it with the log store.
func (n *node) openDirectories() (err error) {
	n.directories, err = directory.Open(directory.Options{
		Dir: n.files, Driver: n.service, Log: n.logger(), Unwatched: true, Ended: n.checkRestartAsked,
		Name: func(p cluster.PartitionID) (string, bool) {
			t, ok := n.router.TopicByID(p.Topic)
			return cluster.FormatPartition(t.Name, p.Index), ok
		},
		TopicAdopted: func(p cluster.PartitionID) bool {
			if a := n.view.Assignments[p]; a.Target == n.id {
				n.w.originKnown[a.MoveID] = true
			}
			return false
		},
	})
	if err != nil {
		return err
	}
	n.directories.Look()
	n.all = stores.New(n.store, map[string]stores.Other{filesStore: n.directories}, n.router.TopicByID)
	n.all.BeforeOpen(func(c store.Copy, epoch cluster.Epoch, service bool) {
		_ = n.db.RecordOpening(c, epoch, service) // like the agent, the node serves the copy regardless
	})
	return nil
}

// emptyFiles stops the node's service and wipes its directories.
func (n *node) emptyFiles() {
	n.service.end()
	if err := os.RemoveAll(n.files); err != nil {
		n.w.violated("I9", "empty the disk of %s: %v", n.id, err)
	}
}

func (n *node) monitorService(p *proc) {
	for {
		p.sleep(p.w.between(500*time.Millisecond, 2*time.Second))
		if !p.w.faultsOver && p.w.permille(60) {
			p.w.log("%s: the service crashes, and is started again", n.id)
			n.service.end()
		}
		n.directories.Look()
		n.retryHaltedMoves()
	}
}

// crashesFrozenServices selects the seeds in which services crash during freezes: every seventh from 42. Planted bugs
// rely on the runs of the lower seeds.
func (w *World) crashesFrozenServices() bool { return w.Seed >= 42 && w.Seed%7 == 0 }

// moveDirectories keeps the directory partitions moving for a while. It runs before the fault phase, in which few of
// their moves get as far as a freeze.
func (o *operator) moveDirectories(p *proc, d time.Duration) {
	w := o.w
	for end := w.now + d; w.now < end; p.sleep(w.between(100*time.Millisecond, 500*time.Millisecond)) {
		o.move(p, slices.DeleteFunc(w.partitions(), func(id cluster.PartitionID) bool {
			return !w.inDirectory(id) || w.truth.view.Assignments[id].Moving()
		}))
	}
}

// mayCrashFrozenService crashes the service just after a partition was frozen, and has the store check its services at
// once. A freeze is too short for monitorService to hit it often.
func (n *node) mayCrashFrozenService(frozen cluster.PartitionID) {
	w := n.w
	if !w.crashesFrozenServices() || !w.inDirectory(frozen) || w.faultsOver {
		return
	}
	n.life.spawn(func(*proc) {
		w.log("%s: the service crashes while %s is frozen, and is started again", n.id, frozen)
		n.service.end()
		n.directories.Look()
	})
}

// checkRestartAsked runs when the store asks the agent to restart a service. Invariant I6: only a thaw may start the
// service of a frozen partition.
func (n *node) checkRestartAsked(p cluster.PartitionID, _ bool) {
	if f := n.directories.Frozen(p); f != nil {
		n.w.violated("I6", "%s is to restart the service of %s, which is frozen for %+v", n.id, p, *f)
	}
}

// retryHaltedMoves follows the advice of moves that have halted after repeated failures, as an operator would.
func (n *node) retryHaltedMoves() {
	for _, m := range n.moves.Mover.Progress() {
		if m.Phase == cluster.PhaseBlocked && strings.Contains(m.LastError, "cluster move retry") {
			n.w.log("operator: retry the move of %s", m.Partition)
			n.moves.Mover.Retry(m.Partition)
		}
	}
}

// checkFenceKeepsService runs fence and checks that it does not stop a writable service. Stopping it is unnecessary,
// because any flip requires a new freeze.
func (n *node) checkFenceKeepsService(p cluster.PartitionID, fence func() error) error {
	at := n.service.of(p)
	served := at != nil && at.file != nil && !at.freezeRequested
	err := fence()
	if served && at.file == nil {
		n.w.violated("I7", "%s ends the service of %s, which was not frozen", n.id, p)
	}
	return err
}

// inDirectory reports whether a partition belongs, or belonged, to the directory store.
func (w *World) inDirectory(p cluster.PartitionID) bool { return w.directories[p.Topic] }

// storeClient writes keys to the service, usually on the partition's owner and sometimes on a random node.
func (w *World) storeClient(p *proc) {
	for i := 0; !w.faultsOver; i++ {
		p.sleep(w.between(10*time.Millisecond, w.opts.pace))
		ps := slices.DeleteFunc(w.partitions(), func(p cluster.PartitionID) bool { return !w.inDirectory(p) })
		if len(ps) == 0 {
			continue
		}
		at := pick(w, ps)
		to := w.node(w.truth.owner(at))
		if w.rng.IntN(4) == 0 {
			to = pick(w, w.nodes)
		}
		to.service.put(cluster.FormatPartition(w.truth.view.Topics[at.Topic].Name, at.Index), fmt.Sprintf("k%d", i))
	}
}

// checkDirectoryFlipped checks, at the revision of a flip, that the old owner's service has stopped and that the new
// copy has every acknowledged key.
func (w *World) checkDirectoryFlipped(o cluster.Outcome) {
	w.directoryFlips++
	w.flippedTo[ownership{o.Partition, o.Destination}] = true
	s, d := w.node(o.Source), w.node(o.Destination)
	if at := s.service.of(o.Partition); at != nil && at.file != nil {
		w.violated("I6", "%s flips by move %d and the service of %s takes writes", o.Partition, o.MoveID, s.id)
	}
	if d.lost {
		return
	}
	if missing := w.missingAt(d, o.Partition); len(missing) > 0 {
		w.violated("I5", "%s flips to %s by move %d without %v", o.Partition, d.id, o.MoveID, missing)
	}
}

// missingAt lists the acknowledged keys that a node's copy does not have.
func (w *World) missingAt(n *node, p cluster.PartitionID) (missing []string) {
	dir := filepath.Join(n.files, "active", fmt.Sprintf("%d-%d", p.Topic, p.Index))
	keys, err := readKeys(filepath.Join(dir, "away"))
	if err == nil && len(keys) == 0 {
		keys, err = readKeys(filepath.Join(dir, "data"))
	}
	if err != nil {
		return []string{err.Error()}
	}
	slices.Sort(keys)
	for _, key := range w.stored[p] {
		if _, ok := slices.BinarySearch(keys, key); !ok {
			missing = append(missing, key)
		}
	}
	return missing
}

// directoryUnsettled returns why a directory partition has not converged on its owner, or "".
func (w *World) directoryUnsettled(n *node, p cluster.PartitionID) string {
	if at := n.service.of(p); at == nil || at.file == nil {
		return fmt.Sprintf("%s: the service of %s does not serve it", p, n.id)
	}
	if missing := w.missingAt(n, p); len(missing) > 0 {
		return fmt.Sprintf("I2: %s at %s lacks %v, which were acknowledged", p, n.id, missing)
	}
	return w.replicationLeft(n, p)
}

// keptForOperator reports whether a move's old directory rightly stays until an operator discards it: either the
// partition was later lost and recreated empty, or the destination left the cluster before the audit could compare.
func (w *World) keptForOperator(m transfer.Marker) bool {
	recreated := w.truth.recreatedAt[m.Partition] > cluster.Revision(m.MoveID)
	unauditable := m.Audit == cluster.AuditFailed && w.truth.left[m.Destination] > cluster.Revision(m.MoveID)
	return w.inDirectory(m.Partition) && (recreated || unauditable)
}

// createDirectories creates a topic in the directory store, retrying until the nodes have reported that store.
func (o *operator) createDirectories(p *proc, name string) {
	o.w.log("operator: topic %s of directories", name)
	for range 50 {
		err := o.onLeader(p, func(ctx context.Context, c *leading.Controller) error {
			_, err := c.Topics.CreateTopic(ctx, &planev1.CreateTopicRequest{
				Name: name, Partitions: uint32(1 + o.w.rng.IntN(2)), Store: filesStore,
			})
			return err
		})
		switch cluster.ReasonOf(err) {
		case cluster.ReasonAlreadyExists, cluster.ReasonInvalid:
			return
		}
		if err == nil {
			return
		}
		p.sleep(200 * time.Millisecond)
	}
}
