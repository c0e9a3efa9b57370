package sim

import (
	"bytes"
	"context"
	"errors"
	"net/http"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/nodeagent/stores"
	"github.com/naradctl/naradctl-plane/transfer"
	"github.com/naradctl/naradctl-plane/transfer/handoff"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// buildMoves creates the node's real Source, Mover and Reclaimer.
func (n *node) buildMoves() (err error) {
	self := transfer.Node{
		ID: n.id, Store: checkedStore{n.all, n}, Control: control{n}, Journal: n.db.Journal(),
		HTTP: &http.Client{Transport: peers{n}}, Log: n.logger(), Runtime: runtime{n.life, n.clk},
	}
	source := transfer.SourceConfig{
		Node: self, Session: func() (cluster.Incarnation, bool) { return n.inc, n.registered },
	}
	if n.w.lasting != nil {
		source.Reach = n.reach
	}
	if n.moves.Source, err = transfer.NewSource(source); err != nil {
		return err
	}
	n.handler = serve(n.moves.Source)
	n.moves.Mover, err = transfer.NewMover(transfer.MoverConfig{
		Node: self, Settings: n.view.Settings, Streams: 1, ProgressTimeout: time.Hour, // wall-clock time
		Open: n.moves.Source.Owned, Topic: n.topic, TakeOver: n.plane.TakeOver,
		OnOpened: func(p cluster.PartitionID, epoch cluster.Epoch) {
			n.epochs[p] = max(n.epochs[p], epoch)
			n.w.checkArrived(n, p)
		},
		Observe: func(p cluster.PartitionID, effect string) error {
			n.w.ops.mayCrashDuringMove(n, p, effect)
			n.w.ops.mayDamageStaged(n, p, effect)
			return nil
		},
	})
	n.reclaimer = n.moves.Source.Reclaimer(salvager{n}, func() time.Duration { return n.view.Settings.ReclaimAfter },
		func(id cluster.NodeID) (string, bool) { x, ok := n.view.Nodes[id]; return x.Address, ok })
	n.reclaimer.Arriving = n.moves.Mover.Arriving
	n.reclaimer.Topic = n.topic
	return err
}

func (n *node) topic(id cluster.TopicID) (cluster.Topic, bool) {
	t, ok := n.view.Topics[id]
	return t, ok
}

// fence freezes every marked copy. It runs at startup and before each new incarnation.
func (n *node) fence() {
	err := n.moves.Fence(context.Background(), n.id, func(p cluster.PartitionID) (cluster.Assignment, bool) {
		a, ok := n.view.Assignments[p]
		return a, ok && (n.synced || n.view.Topics[p.Topic].Store == "") // as the agent does
	})
	// The agent does not register until the fence succeeds, so only a driver's failure, which passes, is acceptable.
	if err != nil && !errors.Is(err, errDriver) {
		n.w.violated("I7", "%s: fence: %v", n.id, err)
	}
}

// resumeMoves resumes journaled moves once the node is registered (I7).
func (n *node) resumeMoves(p *proc) {
	if n.resumed {
		return
	}
	if err := n.moves.Mover.Resume(p.ctx()); err != nil {
		n.w.violated("I7", "%s: resume: %v", n.id, err)
	}
	n.resumed = true
	n.moves.Tell(n.moves.Absent(n.view))
	n.life.spawn(func(p *proc) {
		for {
			_ = n.moves.Mover.PrunePromotions(p.ctx()) // retried in the next round
			p.sleep(10 * time.Second)
		}
	})
}

// logger returns a logger that writes to the trace.
func (n *node) logger() *zap.Logger {
	enc := zapcore.NewConsoleEncoder(zapcore.EncoderConfig{MessageKey: "message", SkipLineEnding: true})
	return zap.New(zapcore.NewCore(enc, zapcore.AddSync(tracer{n}), zap.InfoLevel))
}

type tracer struct{ n *node }

// Write implements io.Writer.
func (t tracer) Write(b []byte) (int, error) {
	t.n.w.log("%s %s", t.n.id, b)
	if bytes.HasPrefix(b, []byte("old copy reused")) {
		t.n.w.reused++
	}
	return len(b), nil
}

// checkedStore checks the invariants at the moment that a move operates on a copy.
type checkedStore struct {
	*stores.Stores
	n *node
}

// Stage implements store.PartitionStore.
func (s checkedStore) Stage(ctx context.Context, p cluster.PartitionID, m cluster.MoveID) (store.Staging, error) {
	st, err := s.Stores.Stage(ctx, p, m)
	if err == nil && s.n.w.inDirectory(p) {
		s.n.staged = append(s.n.staged, st)
	}
	return st, err
}

// Freeze implements store.PartitionStore.
func (s checkedStore) Freeze(ctx context.Context, p cluster.PartitionID, token store.FreezeToken) error {
	if token.Handoff == handoff.FenceHandoff {
		return s.n.checkFenceKeepsService(p, func() error { return s.Stores.Freeze(ctx, p, token) })
	}
	s.n.w.checkCutover(s.n, moveKey{p, token.MoveID})
	s.n.hiddenTail(p)
	err := s.Stores.Freeze(ctx, p, token)
	if err == nil {
		s.n.w.ledger.froze(s.n, moveKey{p, token.MoveID}, token.Handoff)
		s.n.mayCrashFrozenService(p)
	}
	return err
}

// OpenFrozen implements store.PartitionStore.
func (s checkedStore) OpenFrozen(p cluster.PartitionID, epoch cluster.Epoch, token store.FreezeToken) error {
	return s.n.checkFenceKeepsService(p, func() error { return s.Stores.OpenFrozen(p, epoch, token) })
}

// Thaw implements store.PartitionStore.
func (s checkedStore) Thaw(p cluster.PartitionID, token store.FreezeToken) error {
	s.n.w.checkThaw(s.n, moveKey{p, token.MoveID}, token.Handoff)
	return s.Stores.Thaw(p, token)
}

// Rollback implements store.PartitionStore.
func (s checkedStore) Rollback(p cluster.PartitionID, m cluster.MoveID) error {
	s.n.w.checkRollback(s.n, moveKey{p, m})
	return s.Stores.Rollback(p, m)
}

// ConfirmFlip implements store.PartitionStore.
func (s checkedStore) ConfirmFlip(p cluster.PartitionID, m cluster.MoveID) error {
	s.n.w.checkConfirm(s.n, moveKey{p, m})
	return s.Stores.ConfirmFlip(p, m)
}

// DropStaging implements store.PartitionStore.
func (s checkedStore) DropStaging(p cluster.PartitionID, m cluster.MoveID) error {
	s.n.w.checkDrop(s.n, moveKey{p, m})
	return s.Stores.DropStaging(p, m)
}

// Restage implements destroy.Restager. The next move may overwrite the copy, so the rules of a deletion apply.
func (s checkedStore) Restage(p cluster.PartitionID, from, to cluster.MoveID) error {
	s.n.w.checkDrop(s.n, moveKey{p, from})
	s.n.w.checkPassedOn(s.n, moveKey{p, from})
	err := s.Stores.Restage(p, from, to)
	if err == nil {
		s.n.w.passedOn++
	}
	return err
}

// Delete implements store.PartitionStore.
func (s checkedStore) Delete(p cluster.PartitionID, place store.Place, id store.Identity) error {
	for _, c := range s.n.copiesOf(p) {
		if c.Place == place && c.Identity == id {
			s.n.w.checkDelete(s.n, c)
			s.n.w.checkNotAwaited(s.n, c)
			s.n.w.checkOwnerConfirmed(s.n, p)
			s.n.w.checkStillOnDisk(s.n, c)
			s.n.w.log("%s deletes its %s copy %d of %s", s.n.id, c.Place, c.Identity, p)
		}
	}
	return s.Stores.Delete(p, place, id)
}

// salvager implements transfer.Producer by sending salvaged records through the node's own ingress queue.
type salvager struct{ n *node }

// Produce implements transfer.Producer.
func (s salvager) Produce(ctx context.Context, topic cluster.TopicID, records []store.Record) error {
	err := s.n.plane.Produce(ctx, topic, records)
	for _, r := range records {
		if err == nil {
			s.n.w.ledger.queued(s.n, string(r.Key))
			s.n.w.ledger.salvaged[string(r.Key)] = true
		}
	}
	return err
}
