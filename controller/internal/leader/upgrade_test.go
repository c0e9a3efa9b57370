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
