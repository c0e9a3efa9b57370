package api

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/consensus"
	"github.com/naradctl/naradctl-plane/controller/internal/leader"
	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// stallable is a backend that reports a stall on demand.
type stallable struct {
	consensus.Backend
	stalled *atomic.Bool
}

func (b stallable) Status() consensus.Status {
	st := b.Backend.Status()
	st.Stalled = b.stalled.Load()
	return st
}

func TestOutdatedFollowerSendsItsCallersAway(t *testing.T) {
	for _, fault := range []string{"stalled", "receives no entries"} {
		t.Run(fault, func(t *testing.T) {
			var stalled atomic.Bool
			l := newLab(t, 3, fsm.Options{}, func(d *Deps) {
				if cfg := d.Controller.Config(); cfg.Name == "ctl-2" {
					cfg.BarrierTimeout = 20 * time.Millisecond
					d.Backend = stallable{d.Backend, &stalled}
					d.Controller = leader.New(cfg, d.Backend, d.Machine, nil)
				}
			})
			ctx, cancel := context.WithTimeout(l.ctx, 30*time.Second)
			defer cancel()
			stream, err := l.nodes(2).WatchRoutes(ctx, &planev1.WatchRoutesRequest{})
			must(t, err)
			_, err = stream.Receive()
			must(t, err)
			if stalled.Store(fault == "stalled"); !stalled.Load() {
				l.g.Lag(2)
			}
			l.join(2, "a") // commands and heartbeats are still forwarded
			for err == nil {
				_, err = stream.Receive()
			}
			l.refused(cluster.ReasonNoLeader, err)
			_, err = l.cluster(2).ListEvents(ctx, &planev1.ListEventsRequest{})
			l.refused(cluster.ReasonNoLeader, err)

			stalled.Store(false)
			l.g.Catch(2)
			stream, err = l.nodes(2).WatchRoutes(ctx, &planev1.WatchRoutesRequest{})
			must(t, err)
			for range 5 {
				_, err = stream.Receive()
				must(t, err)
			}
		})
	}
}
