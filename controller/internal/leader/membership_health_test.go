package leader

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/naradctl/naradctl-plane/consensus"
	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/health"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// inDiskLab runs fn with three controllers. hang sets the controllers whose disks fail their probes.
func inDiskLab(t *testing.T, fn func(l *lab, hang func(names ...string))) {
	var hung sync.Map // has the names and the addresses
	inLabWith(t, 3, func(cfg *Config) {
		cfg.DiskHealth = func() (r health.Report) {
			if _, ok := hung.Load(string(cfg.Name)); ok {
				r.Node = []health.Problem{{Cause: health.DiskStalled}}
			}
			return r
		}
		cfg.Ask = func(_ context.Context, address string) (*planev1.GetControllerStateResponse, error) {
			res := &planev1.GetControllerStateResponse{Level: uint32(fsm.NewestLevel)}
			if _, ok := hung.Load(address); ok {
				res.Problems = []string{"disk_stalled"}
			}
			return res, nil
		}
	}, func(l *lab) {
		fn(l, func(names ...string) {
			hung.Clear()
			for _, m := range l.g.Member(1).Status().Members {
				if slices.Contains(names, m.Name) {
					hung.Store(m.Name, true)
					hung.Store(m.Address, true)
				}
			}
		})
	})
}

func TestIdleLeaderWithAHungDiskHandsOver(t *testing.T) {
	inDiskLab(t, func(l *lab, hang func(...string)) {
		for _, step := range []struct {
			hung   []string
			lasts  time.Duration
			leader string
		}{
			{[]string{"ctl-1"}, 2 * time.Second, "ctl-1"}, // the leader notices a shared fault first
			{[]string{"ctl-1", "ctl-2", "ctl-3"}, time.Minute, "ctl-1"},
			{[]string{"ctl-1", "ctl-2"}, time.Minute, "ctl-1"}, // no quorum can vote
			{[]string{"ctl-1"}, 5 * time.Second, "ctl-2"},
			{[]string{"ctl-2"}, 5 * time.Second, "ctl-1"},
			{[]string{"ctl-1"}, time.Minute, "ctl-1"}, // the fault follows the leader
		} {
			hang(step.hung...)
			l.pass(step.lasts)
			if got := string(l.leader().cfg.Name); got != step.leader {
				l.t.Fatalf("%s leads after %+v", got, step)
			}
		}
	})
}

func TestTransferPrefersAVoterWithAHealthyDisk(t *testing.T) {
	inDiskLab(t, func(l *lab, hang func(...string)) {
		hang("ctl-2")
		res, err := l.leader().Membership.TransferLeadership(l.ctx, &planev1.TransferLeadershipRequest{})
		if err != nil || res.GetLeader() != "ctl-3" {
			l.t.Fatalf("got %v, %v", res, err)
		}
	})
}

func TestHandoverContinuesAfterAFailedTransfer(t *testing.T) {
	inDiskLab(t, func(l *lab, _ func(...string)) {
		logged, logs := observer.New(zap.WarnLevel)
		leader := l.leader().Membership
		s := &MembershipService{&core{backend: leader.backend, log: zap.New(logged)}}
		removed := successor{MemberStatus: consensus.MemberStatus{Member: consensus.Member{ID: 99, Name: "removed"}}}
		healthy := leader.healthySuccessors(l.ctx)[0]
		if !s.handOver(l.ctx, []successor{removed, healthy}, []string{"disk_stalled"}) {
			l.t.Fatal("no successor has taken over")
		}
		var got []string
		for _, e := range logs.All() {
			got = append(got, fmt.Sprint(e.ContextMap()["to"], ": ", e.Message))
		}
		want := []string{"removed: leadership transfer failed", healthy.Name + ": transferred leadership"}
		if !slices.Equal(got, want) {
			l.t.Errorf("the log has %q, want %q", got, want)
		}
	})
}
