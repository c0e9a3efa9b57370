package transfer_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/rig/eventually"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// slow is a store whose Install checks the copy, which takes longer than the freeze's TTL.
type slow struct {
	store.PartitionStore
	takes, patience time.Duration
}

type slowStaging struct {
	store.Staging
	slow
}

func (s slow) Stage(ctx context.Context, p cluster.PartitionID, m cluster.MoveID) (store.Staging, error) {
	st, err := s.PartitionStore.Stage(ctx, p, m)
	return slowStaging{st, s}, err
}

func (s slowStaging) Patience() time.Duration { return s.patience }

func (s slowStaging) Install(p store.Pending) error {
	<-time.After(s.takes)
	return s.Staging.Install(p)
}

// A slow Install keeps its freeze, so the move succeeds on the first attempt.
func TestSlowInstallKeepsTheFreeze(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, a, b := hosts(t)
		b.settings.HandoffTTL = shortTTL
		b.wrapStore = func(s store.PartitionStore) store.PartitionStore {
			return slow{s, 5 * b.settings.HandoffTTL, time.Minute}
		}
		id := partition(a, b)
		must.OK(t, a.append(id, "one"))
		m := p.setTarget(id, "b")
		eventually.Holds(t, "moved", func() bool { return p.settled(id, "b") })
		if n := p.record(m).Stats.Attempts; n != 1 {
			t.Errorf("it took %d attempts", n)
		}
	})
}
