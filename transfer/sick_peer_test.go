package transfer_test

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/rig/eventually"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

func TestDestinationThatBecomesUnreachableCausesNoFreeze(t *testing.T) {
	p, a, b := hosts(t)
	var unreachable, granting atomic.Bool
	a.reach = func(context.Context, cluster.NodeID) error {
		if unreachable.Load() {
			return cluster.Unavailable("", "cannot connect")
		}
		return nil
	}
	a.observeSource = func(effect string, _ bool) error {
		granting.CompareAndSwap(false, effect == "granting")
		return nil
	}
	id := partition(a, b)
	must.OK(t, a.append(id, "one"))
	b.before("preparing", sync.OnceValue(func() error { unreachable.Store(true); return nil }))
	p.setTarget(id, "b")
	eventually.Holds(t, "failed attempts", func() bool {
		m := progressOf(b, id)
		return granting.Load() || m.Attempt > 2 && strings.Contains(m.LastError, "cannot connect")
	})
	if granting.Load() {
		t.Fatal("the source requested a freeze")
	}
	unreachable.Store(false)
	eventually.Holds(t, "moved", func() bool { return p.settled(id, "b") })
}

// hanging is a store whose Install is allowed an hour, and first calls hang.
type hanging struct {
	store.PartitionStore
	hang func()
}

type hangingStaging struct {
	store.Staging
	hang func()
}

func (s hanging) Stage(ctx context.Context, p cluster.PartitionID, m cluster.MoveID) (store.Staging, error) {
	st, err := s.PartitionStore.Stage(ctx, p, m)
	return hangingStaging{st, s.hang}, err
}

func (hangingStaging) Patience() time.Duration { return time.Hour }

func (s hangingStaging) Install(p store.Pending) error {
	s.hang()
	return s.Staging.Install(p)
}

func TestHungDiskOfTheDestinationEndsTheFreeze(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, a, b := hosts(t)
		b.settings.HandoffTTL = shortTTL
		broken, repair := context.WithCancel(t.Context())
		defer repair()
		b.wrapStore = func(s store.PartitionStore) store.PartitionStore {
			return hanging{s, func() {
				b.diskStalled.Store(true)
				<-broken.Done()
				b.diskStalled.Store(false)
			}}
		}
		id := partition(a, b)
		must.OK(t, a.append(id, "one"))
		p.setTarget(id, "b")
		eventually.Holds(t, "the installation hangs", b.diskStalled.Load)
		eventually.Holds(t, "the source accepts records", func() bool { return a.append(id, "two") == nil })
		repair()
		eventually.Holds(t, "moved", func() bool { return p.settled(id, "b") })
		if got, err := b.read(id); err != nil || strings.Join(got, " ") != "one two" {
			t.Errorf("the destination has %v, %v", got, err)
		}
	})
}

// A partition that still has the marker of a cancelled move gets a second one, whose write hangs.
func TestHeartbeatsDoNotWaitForAMarkerWrite(t *testing.T) {
	p, a, b := hosts(t)
	broken, repair := context.WithCancel(t.Context())
	defer repair()
	var markers atomic.Int64
	a.journal.beforeSave = func(key string) {
		if strings.HasPrefix(key, "outbound/") && markers.Add(1) > 1 {
			<-broken.Done()
		}
	}
	a.observeSource = func(effect string, _ bool) error {
		if effect == "unmarking" {
			return errors.New("keep the first marker")
		}
		return nil
	}
	a.reach = func(context.Context, cluster.NodeID) error { return cluster.Unavailable("", "cannot connect") }
	id := partition(a, b)
	first := p.setTarget(id, "b")
	eventually.Holds(t, "the first marker", func() bool { return a.source.HasMarker(id) })
	p.cancel(id, first)
	p.setTarget(id, "b")
	eventually.Holds(t, "the write of the second marker", func() bool { return markers.Load() > 1 })
	var reported atomic.Bool
	go func() {
		a.reclaim.OpenAudits()
		a.source.PacedMoves()
		a.source.Observed()
		reported.Store(true)
	}()
	eventually.Holds(t, "a report", reported.Load)
}
