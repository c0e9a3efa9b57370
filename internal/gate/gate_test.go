package gate

import (
	"errors"
	"os"
	"os/exec"
	"reflect"
	"strconv"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/host/fstree"
	"github.com/naradctl/naradctl-plane/test/rig/need"
)

func newGate(t *testing.T) Gate {
	g := In(t.TempDir(), "redis-server.service")
	g.Run = t.TempDir()
	return g
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func agree(Question) error { return nil }

func TestI1ClosedGateRefusesWithoutAsking(t *testing.T) {
	g := newGate(t)
	for _, prepare := range []func() error{
		func() error { return nil },
		func() error { return errors.Join(g.Open(Question{}), g.Permit(), g.Close()) },
	} {
		must(t, prepare())
		err := g.Pass(func(Question) error { t.Error("it has asked"); return nil })
		if !errors.Is(err, ErrClosed) || !g.Owed() {
			t.Errorf("Pass returned %v; owed: %v", err, g.Owed())
		}
	}
}

func TestOpenGateFollowsTheAnswer(t *testing.T) {
	g, want := newGate(t), Question{Node: "a", Epoch: 3, Controllers: []string{"c:7400"}, OfflineStart: true}
	must(t, g.Open(want))
	refusal := errors.New("replaced")
	if err := g.Pass(func(Question) error { return refusal }); !errors.Is(err, refusal) || !g.Owed() {
		t.Errorf("Pass returned %v; owed: %v", err, g.Owed())
	}
	must(t, g.Pass(func(q Question) error {
		if !reflect.DeepEqual(q, want) {
			t.Errorf("it asks %+v", q)
		}
		return nil
	}))
	if g.Owed() {
		t.Error("a start is still owed")
	}
}

func TestI1GateThatClosesDuringItsQuestionRefuses(t *testing.T) {
	g := newGate(t)
	must(t, g.Open(Question{}))
	if err := g.Pass(func(Question) error { return g.Close() }); !errors.Is(err, ErrClosed) {
		t.Errorf("Pass returned %v", err)
	}
}

func TestDamagedGateRefuses(t *testing.T) {
	g := newGate(t)
	must(t, os.WriteFile(g.Path, []byte("{"), 0o600))
	if g.Pass(agree) == nil {
		t.Error("the start has passed")
	}
}

func TestI1PermitLetsOneStartPass(t *testing.T) {
	g := newGate(t)
	must(t, g.Permit())
	must(t, g.Pass(agree))
	if err := g.Pass(agree); !errors.Is(err, ErrClosed) {
		t.Errorf("a restart gets %v", err)
	}
}

func TestI1PermitEndsWithItsAgent(t *testing.T) {
	g, agent := newGate(t), exec.Command("true")
	must(t, agent.Run())
	must(t, g.mark(g.permit(), strconv.Itoa(agent.Process.Pid)))
	if err := g.Pass(agree); !errors.Is(err, ErrClosed) {
		t.Errorf("Pass returned %v", err)
	}
}

func TestPermitOverridesAQuestionInFlight(t *testing.T) {
	g := newGate(t)
	must(t, g.Open(Question{}))
	must(t, g.Pass(func(Question) error { return errors.Join(errors.New("nobody answers"), g.Permit()) }))
}

func TestOpenGateRefusesAnOlderDirectory(t *testing.T) {
	g, dir := newGate(t), t.TempDir()
	id, err := fstree.IDOf(dir)
	must(t, err)
	need.BirthTime(t, id.Born)
	for born, starts := range map[int64]bool{0: true, id.Born - 1: true, id.Born: true, id.Born + 1: false} {
		must(t, g.Open(Question{Directory: dir, Born: born}))
		if err := g.Pass(agree); (err == nil) != starts || g.Owed() == starts {
			t.Errorf("recorded %d, found %d: Pass returned %v; owed: %v", born, id.Born, err, g.Owed())
		}
	}
}
