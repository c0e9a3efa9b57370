package directory

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/drivers/contract"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// scriptedHost is a driver for which a test sets the answers of systemd and of a container engine. It never locates a
// process, so each Look finds that the service has exited.
type scriptedHost struct {
	*gated
	contract.Containers
	busy, stopped bool
	running       contract.Running
	restartErr    error
	startErr      error
}

func (h *scriptedHost) Start(ctx context.Context, p driver.Partition) error {
	if h.startErr != nil {
		return h.startErr
	}
	return h.gated.Start(ctx, p)
}

func (h *scriptedHost) Extras() contract.Extras                    { return contract.Extras{Units: h, Containers: h} }
func (h *scriptedHost) Locate(string) (contract.Running, error)    { return h.running, nil }
func (h *scriptedHost) CheckRestart(context.Context, string) error { return h.restartErr }
func (*scriptedHost) Traits() contract.Traits                      { return contract.Traits{} }
func (*scriptedHost) SetMaintenance(func() bool)                   {}

func (h *scriptedHost) Close(ctx context.Context, p driver.Partition) error {
	return h.notes.Close(ctx, p)
}

func (h *scriptedHost) UnitActivity(context.Context, string) (busy, stopped bool, err error) {
	return h.busy, h.stopped, nil
}

// startRig is a store that serves an adopted directory on a scriptedHost.
type startRig struct {
	t           *testing.T
	s           *Store
	host        *scriptedHost
	dir         string
	maintenance bool
}

func newStartRig(t *testing.T) *startRig {
	g := &startRig{t: t, dir: filepath.Join(t.TempDir(), "db")}
	g.host = &scriptedHost{gated: &gated{anchored: newAnchored(), t: t}}
	shell(t, filepath.Dir(g.dir), "mkdir -p db/sub; touch db/sub/notes; echo 1 >db/control")
	topic := cluster.Topic{Directory: g.dir, Unit: "db@main.service"}
	var err error
	g.s, err = Open(Options{
		Dir: t.TempDir(), Driver: g.host, Starts: true, Unwatched: true,
		Name:        func(cluster.PartitionID) (string, bool) { return "db/0", true },
		Topic:       func(cluster.TopicID) (cluster.Topic, bool) { return topic, true },
		Maintenance: func() bool { return g.maintenance },
	})
	must.OK(t, err)
	t.Cleanup(func() { must.OK(t, g.s.Shutdown()) })
	must.OK(t, g.s.CreateAt(part, topicID, g.dir))
	g.run("open")
	return g
}

// run performs steps that are separated by commas, and that must succeed.
func (g *startRig) run(steps string) {
	g.t.Helper()
	for step := range strings.SplitSeq(steps, ", ") {
		if err := g.step(step); err != nil {
			g.t.Fatalf("%s: %v", step, err)
		}
	}
}

func (g *startRig) step(name string) (err error) {
	s, ctx := g.s, g.t.Context()
	defer s.done.Wait() // the work that follows a start reads the rig's fields
	switch name {
	case "open":
		return s.Open(part, 1)
	case "resume":
		return s.Resume(part)
	case "fence":
		return s.OpenFrozen(part, 1, token(cluster.FenceHandoff))
	case "open frozen":
		return s.OpenFrozen(part, 1, token(1))
	case "freeze":
		return s.Freeze(ctx, part, token(1))
	case "freeze again":
		return s.Freeze(ctx, part, token(2))
	case "thaw":
		return s.Thaw(part, token(1))
	case "restart":
		_, _, err = s.Restart(part, "")
	case "close":
		return s.Close(part)
	case "yield":
		return s.Yield(part, "other")
	case "quarantine":
		return s.Quarantine(part, topicID)
	case "release":
		_, err = s.Release(part)
	case "strand":
		s.auditor.recordBaseline(s.stateOf(part), s.stateOf(part).at(activeLocation).record, nil)
		return s.Recovery(part).Strand(1, "exit status 1")
	case "await flip":
		return changeRecord(s, func(r *record) { r.Pending = &store.Pending{MoveID: 9} })
	case "crash":
		err = g.host.Close(ctx, driver.Partition{Directory: g.dir})
		s.supervisor.noteExit(s.stateOf(part), time.Now().Add(time.Hour))
	case "reboot":
		must.OK(g.t, errors.Join(s.Shutdown(), g.host.Close(ctx, driver.Partition{Directory: g.dir})))
		g.s, err = Open(s.opts)
	case "fail":
		g.host.startErr = errors.New("bad page")
		if err := s.Open(part, 1); !errors.Is(err, g.host.startErr) {
			g.t.Fatalf("the start returned %v", err)
		}
		g.host.startErr = nil
	case "delete files":
		return os.RemoveAll(g.dir)
	case "backoff":
		s.stateOf(part).service.due = time.Now().Add(time.Hour)
	case "external driver":
		s.opts.Starts = false
	case "maintenance", "end maintenance":
		g.maintenance = name == "maintenance"
	case "unit busy":
		g.host.busy = true
	case "unit stopped":
		g.host.stopped = true
	case "take down":
		g.host.running.LeftAloneUntil = time.Now().Add(time.Hour)
	case "edit containers":
		g.host.restartErr = errors.New("the project was edited")
	default:
		g.t.Fatalf("unknown step %q", name)
	}
	return err
}

// starts performs a step, and reports whether the driver was asked to start the service.
func (g *startRig) starts(step string) (bool, error) {
	g.host.calls = nil
	err := g.step(step)
	return strings.Contains(fmt.Sprint(g.host.calls), "open"), err
}

// Each case catches the planted bug of the same name; see TestStarts in test/planted.
func TestI1StartGuards(t *testing.T) {
	for name, c := range map[string]struct{ before, step, refusal string }{
		"open-without-copy":        {"quarantine", "open", "no active copy"},
		"open-before-flip":         {"close, await flip", "open", "waits for the flip"},
		"open-stranded":            {"close, strand, close", "open", "after a failed start"},
		"open-frozen":              {"freeze", "open", ""},
		"open-twice":               {"open", "open", ""},
		"open-released":            {"release, reboot", "open", ""},
		"open-busy-unit":           {"crash, unit busy", "open", "systemd is starting"},
		"open-stopped-unit":        {"unit stopped, crash", "open", "stopped on its host"},
		"open-unit-in-maintenance": {"maintenance, unit stopped, reboot", "open", "stopped during the maintenance"},
		"open-in-maintenance":      {"maintenance, crash", "open", "exited during the maintenance"},
		"open-retry":               {"reboot, fail, maintenance", "open", "maintenance stop NODE): bad page"},
		"open-taken-down":          {"take down, crash", "open", "taken down"},
		"open-in-backoff":          {"crash, backoff", "open", "in a row"},
		"resume-closed":            {"close, reboot", "resume", "only a controller"},
		"resume-released":          {"release, reboot", "resume", "only a controller"},
		"fence-before-flip":        {"close, await flip", "fence", "waits for the flip"},
		"fence-frozen":             {"freeze, reboot", "fence", ""},
		"fence-exited":             {"crash", "fence", ""},
		"fence-with-handoff":       {"reboot", "open frozen", ""},
		"fence-yielded":            {"yield, reboot", "fence", "has become its owner"},
		"fence-stopped-unit":       {"unit stopped, reboot", "fence", "stopped on its host"},
		"fence-retry":              {"maintenance, reboot, fail", "fence", "retried when the maintenance"},
		"thaw-closed":              {"freeze, close", "thaw", ""},
		"thaw-unfrozen":            {"crash", "thaw", ""},
		"thaw-later-freeze":        {"freeze, freeze again", "thaw", ""},
		"thaw-in-maintenance":      {"maintenance, crash, freeze", "thaw", ""},
		"thaw-stranded":            {"close, strand, freeze", "thaw", ""},
		"restart-external":         {"external driver", "restart", "does not run this service"},
		"restart-released":         {"release", "restart", "was released"},
		"restart-closed":           {"close", "restart", "not open here"},
		"restart-frozen":           {"freeze", "restart", "a move has stopped it"},
		"restart-without-files":    {"delete files", "restart", "only copy of its data"},
		"restart-in-maintenance":   {"maintenance, crash", "restart", "stopped during the maintenance"},
		"restart-edited":           {"edit containers", "restart", "was edited"},
	} {
		t.Run(name, func(t *testing.T) {
			g := newStartRig(t)
			g.run(c.before)
			started, err := g.starts(c.step)
			if started || (err == nil) != (c.refusal == "") || !strings.Contains(fmt.Sprint(err), c.refusal) {
				t.Errorf("guard broken: started is %t, error is %v; want no start and %q", started, err, c.refusal)
			}
		})
	}
}

func TestStartsThatTheGuardsAllow(t *testing.T) {
	for _, c := range []struct{ before, step string }{
		{"crash", "open"},
		{"reboot", "resume"},
		{"reboot", "fence"},
		{"maintenance, reboot", "open"},
		{"maintenance, reboot, fail", "restart"},
		{"maintenance, reboot, fail, end maintenance", "open"},
		{"freeze", "thaw"},
		{"maintenance, crash, freeze, end maintenance", "thaw"},
		{"unit stopped, take down, crash, backoff", "restart"},
	} {
		g := newStartRig(t)
		g.run(c.before)
		if started, err := g.starts(c.step); !started || err != nil {
			t.Errorf("%s after %s: started is %t, and the error is %v", c.step, c.before, started, err)
		}
	}
}

func TestTheEndOfMaintenanceStartsAStoppedUnit(t *testing.T) {
	g := newStartRig(t)
	g.run("maintenance, unit stopped, reboot")
	if started, _ := g.starts("open"); started || !g.s.IsDown(part) {
		t.Fatal("the service does not count as down during maintenance")
	}
	g.run("end maintenance")
	if started, err := g.starts("open"); !started || err != nil {
		t.Errorf("started is %t, and the error is %v", started, err)
	}
}

// The partitionState remembers a stop during maintenance until a start succeeds, even if the partition leaves and
// returns.
func TestI1AThawInMaintenanceLeavesAStrandedCopyFenced(t *testing.T) {
	g := newStartRig(t)
	g.run("maintenance, crash, freeze, close, strand, freeze, thaw")
	ps := g.s.stateOf(part)
	if r, _ := ps.active(); !r.Frozen || !ps.fenced(*r) {
		t.Errorf("frozen is %t, and fenced is %t", r.Frozen, ps.fenced(*r))
	}
}
