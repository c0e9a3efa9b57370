package transfer_test

import (
	"context"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/rig/eventually"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer"
)

type readCounter struct {
	transfer.ControlPlane
	reads int
}

func (c *readCounter) ReadMove(
	ctx context.Context, p cluster.PartitionID, move cluster.MoveID,
) (transfer.MoveView, error) {
	c.reads++
	return c.ControlPlane.ReadMove(ctx, p, move)
}

func TestI9WatchPostponesAReclaimButNeverAllowsIt(t *testing.T) {
	p, a, b, id := pair(t)
	fill(t, a, id, "r", 5, 100)
	release := a.keepCopies()
	move := p.setTarget(id, "b")
	moved(t, p, id, "b")
	eventually.Holds(t, "a has audited the move", func() bool {
		return len(a.source.Ended()) == 1 && a.source.Ended()[0].Audit.Passed()
	})
	stale, err := nodePlane{p, "b"}.ReadMove(t.Context(), id, move)
	must.OK(t, err)
	inc, _ := b.session()
	b.kill()
	p.markDead("b", inc)
	release()

	r := a.reclaimer(a.store)
	control := &readCounter{ControlPlane: r.Control}
	r.Control = control
	r.Observed = func(cluster.PartitionID, cluster.MoveID) transfer.MoveView { return stale }
	for _, step := range []struct {
		opened bool
		grace  time.Duration
		reads  int
	}{{false, 0, 0}, {true, time.Hour, 0}, {true, 0, 1}} {
		stale.Outcome.Opened = step.opened
		r.After = func() time.Duration { return step.grace }
		done, _, err := r.Step(t.Context(), a.source.Ended()[0])
		if done || err != nil || control.reads != step.reads || len(a.copies()) != 1 {
			t.Fatalf("%+v: done %t, %d reads, copies %v: %v", step, done, control.reads, a.copies(), err)
		}
	}
}
