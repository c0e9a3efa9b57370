package directory

import (
	"context"
	"errors"
	"path/filepath"
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/drivers/contract"
	"github.com/naradctl/naradctl-plane/internal/gate"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

type gateState string

const (
	gateAbsent gateState = "absent"
	gateOpen   gateState = "open"
	gateClosed gateState = "closed"
)

// gated is a driver whose server keeps a unit. It fails the test if the server is stopped behind an open gate.
type gated struct {
	anchored
	t *testing.T
	// The remaining fields are guarded by notes.mu.
	unit     string
	gate     gateState
	closeErr error
}

var _ contract.Units = (*gated)(nil)

func (*gated) CompareCompanions([]byte) []string       { return nil }
func (*gated) ExpectCompanions(string, []string) error { return nil }
func (*gated) MissingCompanions(string) []string       { return nil }
func (*gated) CompanionAdvice([]string, bool) string   { return "" }

func (d *gated) Extras() contract.Extras { return contract.Extras{Units: d} }

func (d *gated) Freeze(ctx context.Context, p driver.Partition) (uint64, error) {
	d.want("when the server is frozen", gateClosed)
	return d.notes.Freeze(ctx, p)
}

func (d *gated) Close(ctx context.Context, p driver.Partition) error {
	d.want("when the server is stopped", gateClosed)
	return d.notes.Close(ctx, p)
}

func (d *gated) want(when string, want gateState) {
	d.t.Helper()
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.gate != want {
		d.t.Errorf("%s, the gate is %s instead of %s", when, d.gate, want)
	}
}

func (d *gated) change(apply func()) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	apply()
	return nil
}

func (d *gated) OpenGate(context.Context, string, gate.Question) error {
	return d.change(func() { d.gate = gateOpen })
}

func (d *gated) CloseGate(context.Context, string) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closeErr == nil {
		d.gate = gateClosed
	}
	return d.closeErr
}

func (d *gated) RemoveGate(context.Context, string) error {
	return d.change(func() { d.gate, d.unit = gateAbsent, "" })
}

func (d *gated) KeepUnit(_, unit string) error { return d.change(func() { d.unit = unit }) }

func (d *gated) KeptUnit(string) string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.unit
}

func (d *gated) FindUnit(_ context.Context, p driver.Partition) (string, error) {
	return filepath.Base(p.Directory), nil
}

func (*gated) InstalledUnits() []string                          { return []string{"db@.service"} }
func (*gated) ReserveUnit(context.Context, string, string) error { return nil }
func (*gated) FinishUnit(context.Context, string) error          { return nil }
func (*gated) RestoreConfig(context.Context, string) error       { return nil }
func (*gated) OweStart(string) error                             { return nil }

func (*gated) UnitActivity(context.Context, string) (busy, stopped bool, err error) {
	return false, false, nil
}

// serveInUnit returns a store with an open copy that keeps its unit.
func serveInUnit(t *testing.T) (*Store, *gated) {
	d, root := &gated{anchored: newAnchored(), t: t, gate: gateAbsent}, t.TempDir()
	shell(t, root, "mkdir -p db/sub; touch db/sub/notes; echo 1 >db/control")
	topic := cluster.Topic{Directory: filepath.Join(root, "db"), Unit: "db@main.service"}
	s, err := Open(Options{
		Dir: t.TempDir(), Driver: d, Unwatched: true,
		Name:     func(cluster.PartitionID) (string, bool) { return "db/0", true },
		Topic:    func(cluster.TopicID) (cluster.Topic, bool) { return topic, true },
		Question: func(cluster.PartitionID) gate.Question { return gate.Question{} },
	})
	must.OK(t, err)
	t.Cleanup(func() { must.OK(t, s.Shutdown()) })
	must.OK(t, errors.Join(s.CreateAt(part, 8, topic.Directory), s.Open(part, 1)))
	d.want("after the adoption", gateOpen)
	return s, d
}

func TestI1TheGateIsClosedDuringAFreeze(t *testing.T) {
	s, d := serveInUnit(t)
	must.OK(t, s.Freeze(t.Context(), part, token(1)))
	s.Look()
	d.want("during the freeze", gateClosed)
	must.OK(t, s.Thaw(part, token(1)))
	d.want("after the thaw", gateOpen)
}

func TestI1AGateThatDoesNotClosePreventsTheFreeze(t *testing.T) {
	s, d := serveInUnit(t)
	must.OK(t, d.change(func() { d.closeErr = errors.New("read-only file system") }))
	if err := s.Freeze(t.Context(), part, token(1)); !errors.Is(err, d.closeErr) || s.Frozen(part) != nil {
		t.Errorf("got %v", err)
	}
}

func TestI1TheGateStaysClosedAfterAFailedClose(t *testing.T) {
	s, d := serveInUnit(t)
	must.OK(t, d.change(func() { d.stuck = true }))
	if s.Close(part) == nil {
		t.Fatal("the copy was closed although its server runs")
	}
	s.Look()
	d.want("after the failure", gateClosed)
	must.OK(t, s.Open(part, 1))
	s.Look()
	d.want("once the copy is served again", gateOpen)
}

func TestAReleaseRemovesTheGate(t *testing.T) {
	s, d := serveInUnit(t)
	s.done.Wait() // the work that follows a start reads the options
	s.opts.Starts = true
	for range 2 {
		_, err := s.Release(part)
		must.OK(t, err)
		s.Look()
		d.want("after the release", gateAbsent)
	}
}

func TestOnlyAPackagesUnitIsKept(t *testing.T) {
	s, _ := serveInUnit(t)
	for unit, kept := range map[string]bool{"db@main.service": true, "ssh.service": false} {
		if _, err := s.InspectUnit(t.Context(), "db", "/"+unit); (err == nil) != kept {
			t.Errorf("%s: got %v", unit, err)
		}
	}
}

// Only the topic names the unit whose gate must close before the copy arrives.
func TestI1NoCopyArrivesBeforeItsUnitIsKnown(t *testing.T) {
	topic, known := cluster.Topic{Directory: filepath.Join(t.TempDir(), "db"), Unit: "db@main.service"}, false
	s, err := Open(Options{
		Dir: t.TempDir(), Driver: &gated{anchored: newAnchored(), t: t, gate: gateAbsent}, Unwatched: true,
		Name:        func(cluster.PartitionID) (string, bool) { return "db/0", true },
		Topic:       func(cluster.TopicID) (cluster.Topic, bool) { return topic, known },
		Destination: func(cluster.PartitionID, cluster.MoveID) (string, error) { return topic.Directory, nil },
	})
	must.OK(t, err)
	t.Cleanup(func() { must.OK(t, s.Shutdown()) })
	if _, err := s.Stage(t.Context(), part, 9); err == nil || !strings.Contains(err.Error(), "is not known yet") {
		t.Fatalf("got %v, want a refusal until the topic is known", err)
	}
	known = true
	st, err := s.Stage(t.Context(), part, 9)
	must.OK(t, err)
	must.OK(t, st.Close())
}
