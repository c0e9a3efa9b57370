package leader

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/memgroup"
)

// While one controller is older and another is unreachable, new commands are refused with their names. Other commands
// still work.
func TestNewCommandsWaitForAllControllers(t *testing.T) {
	var old, away atomic.Bool
	old.Store(true)
	ask := func(_ context.Context, address string) (*planev1.GetControllerStateResponse, error) {
		switch {
		case strings.HasSuffix(address, "7102") && old.Load():
			return &planev1.GetControllerStateResponse{}, nil
		case strings.HasSuffix(address, "7103") && away.Load():
			return nil, errors.New("connection refused")
		}
		return &planev1.GetControllerStateResponse{Version: "new", Level: uint32(fsm.NewestLevel)}, nil
	}
	inLabWith(t, 3, func(c *Config) { c.Ask = ask }, func(l *lab) {
		c := l.leader()
		l.join("a", "b")
		note := fsm.Command(&storagev1.NoteEvent{Kind: 1, Subject: "x"})
		refused := func(name string) {
			t.Helper()
			_, err := c.Propose(l.ctx, note)
			if cluster.ReasonOf(err) != cluster.ReasonBlocked || !strings.Contains(err.Error(), name) {
				t.Errorf("want a refusal that names %s, got %v", name, err)
			}
			if _, err := c.Upgrade.FinishUpgrade(l.ctx, nil); cluster.ReasonOf(err) != cluster.ReasonBlocked {
				t.Errorf("finished: %v", err)
			}
			if c.Level() != fsm.FirstLevel {
				t.Errorf("level %d", c.Level())
			}
		}
		refused("upgrade ctl-2 first")
		if _, err := c.Settings.UpdateSettings(l.ctx, &planev1.UpdateSettingsRequest{
			Settings: &planev1.Settings{MaxPasses: proto.Uint32(7)},
		}); err != nil {
			t.Errorf("what all know is refused: %v", err)
		}
		old.Store(false)
		away.Store(true)
		refused("ctl-3 does not answer")
		away.Store(false)
		if r, err := c.Propose(l.ctx, note); err != nil || !r.Changed || c.Level() != fsm.LevelOf(note) {
			t.Errorf("all know it: %+v, %v, level %d", r, err, c.Level())
		}
		var kinds []cluster.EventKind
		c.machine.Read(func(r fsm.Reader) {
			events, _, _ := r.Events(0, 0, nil)
			for _, e := range events {
				kinds = append(kinds, e.Kind)
			}
		})
		if !slices.Contains(kinds, cluster.EventLevelRaised) {
			t.Errorf("no event tells of it: %v", kinds)
		}
	})
}

// A new cluster starts at the newest feature level.
func TestNewClusterHasTheNewestLevel(t *testing.T) {
	inLab(t, 3, func(l *lab) {
		if got := l.leader().Level(); got != fsm.NewestLevel {
			t.Errorf("level %d, want %d", got, fsm.NewestLevel)
		}
	})
}

// Controllers that support only level 2 block level 3, but not the features of level 2.
func TestLevelTwoWorksWithOlderControllers(t *testing.T) {
	for _, initial := range []fsm.Level{1, 2} {
		var supported atomic.Uint32
		supported.Store(uint32(initial))
		ask := func(context.Context, string) (*planev1.GetControllerStateResponse, error) {
			return &planev1.GetControllerStateResponse{Level: supported.Load()}, nil
		}
		inLabWith(t, 3, func(c *Config) { c.Ask = ask }, func(l *lab) {
			c := l.leader()
			l.join("a")
			if c.Level() != initial {
				t.Errorf("a new cluster has level %d, want %d", c.Level(), initial)
			}
			supported.Store(2)
			note := fsm.Command(&storagev1.NoteEvent{Kind: 1, Subject: "x"})
			if r, err := c.Propose(l.ctx, note); err != nil || !r.Changed {
				t.Errorf("a level 2 command at level %d: %+v, %v", initial, r, err)
			}
			_, err := c.Upgrade.FinishUpgrade(l.ctx, nil)
			if cluster.ReasonOf(err) != cluster.ReasonBlocked || c.Level() != 2 {
				t.Errorf("finish: %v, level %d", err, c.Level())
			}
		})
	}
}

// latePeer is ctl-3, which supports the stored level, and does not answer while that is zero.
type latePeer struct{ atomic.Uint32 }

func (p *latePeer) configure(c *Config) {
	c.Ask = func(_ context.Context, address string) (*planev1.GetControllerStateResponse, error) {
		level := uint32(fsm.NewestLevel)
		if strings.HasSuffix(address, "7103") {
			level = p.Load()
		}
		if level == 0 {
			return nil, errors.New("connection refused")
		}
		return &planev1.GetControllerStateResponse{Level: level}, nil
	}
}

// wantLevel checks the feature level after the next round.
func (l *lab) wantLevel(want fsm.Level) {
	l.t.Helper()
	l.pass(l.leader().cfg.SlowTick)
	if got := l.leader().Level(); got != want {
		l.t.Errorf("level %d, want %d", got, want)
	}
}

// A node registers while a controller of a new cluster is late. The cluster still gets the highest level that all
// controllers support. If the late one is older, replacing it is an upgrade, which only the operator finishes.
func TestNewClusterWithALateController(t *testing.T) {
	for _, supported := range []fsm.Level{fsm.FirstLevel, fsm.NewestLevel - 1, fsm.NewestLevel} {
		for _, leader := range []int{1, 2} {
			var late latePeer
			inLabWith(t, 3, late.configure, func(l *lab) {
				l.join("a")
				l.g.Lead(leader)
				l.wantLevel(fsm.FirstLevel)
				late.Store(uint32(supported))
				l.wantLevel(supported)
				late.Store(uint32(fsm.NewestLevel))
				l.wantLevel(supported)
			})
		}
	}
}

// A command that needs a low level arrives between the late controller's start and the next round.
func TestFirstUseDoesNotLimitANewCluster(t *testing.T) {
	var late latePeer
	inLabWith(t, 3, late.configure, func(l *lab) {
		l.join("a")
		l.wantLevel(fsm.FirstLevel)
		late.Store(uint32(fsm.NewestLevel))
		l.g.OK(l.leader().commit(l.ctx, "", &storagev1.NoteEvent{Kind: 1, Subject: "x"}))
		l.wantLevel(fsm.NewestLevel)
	})
}

// A node registers before the leader's first round, and the leader restarts. The level is raised only if this version
// created the cluster.
func TestLevelAfterARestart(t *testing.T) {
	for upgraded, want := range map[bool]fsm.Level{false: fsm.NewestLevel, true: fsm.FirstLevel} {
		g := memgroup.New(t, 3, nil, fsm.Options{})
		g.Lead(1)
		start := func() *Controller { return New(DefaultConfig(), g.Member(1), g.Member(1).Machine, nil) }
		register := fsm.Command(&storagev1.RegisterNode{NodeId: "a", StoreId: "s", Incarnation: 1, Address: "a:7500"})
		if upgraded {
			entry, err := fsm.Encode(register)
			must(t, err)
			_, _, err = g.Member(1).Propose(t.Context(), entry)
			must(t, err)
		}
		g.OK(start().commit(t.Context(), "", register.GetRegisterNode()))
		c := start()
		for range 2 {
			g.OK(c.Round(t.Context()))
		}
		if c.Level() != want {
			t.Errorf("upgraded %t: level %d, want %d", upgraded, c.Level(), want)
		}
	}
}
