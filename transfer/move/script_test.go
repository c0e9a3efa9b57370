package move

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/rig/steps"
)

// TestScripts runs the data-driven tests in testdata/*.txt. Each input line is one event. The output is the next phase,
// the effects and the error, if any.
//
//	settings key=value …     changes the settings for the following steps
//	new                      creates the state of move 7 of partition 3/0 from source a
//	restart                  reloads the last journaled state and resets the clock
//	hold, release            sets whether the move is held
//	step                     one event per line: Name key=value …; "at=" sets the clock before it
func TestScripts(t *testing.T) {
	datadriven.Walk(t, "testdata", func(t *testing.T, path string) {
		if !strings.HasSuffix(path, ".txt") {
			return
		}
		w := &world{set: cluster.DefaultSettings()}
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			switch d.Cmd {
			case "settings":
				for _, a := range d.CmdArgs {
					w.setting(t, a.Key, a.Vals[0])
				}
				return ""
			case "new":
				w.s, w.now = New(cluster.PartitionID{Topic: 3}, 7, "a"), time.Second
				w.held = false
				return w.show(nil)
			case "hold", "release":
				w.held = d.Cmd == "hold"
				return ""
			case "restart":
				return w.restart(t)
			case "step":
				var out strings.Builder
				for _, line := range strings.Split(strings.TrimSpace(d.Input), "\n") {
					out.WriteString(w.step(t, line))
				}
				return out.String()
			}
			t.Fatalf("unknown command %s", d.Cmd)
			return ""
		})
	})
}

type world struct {
	s     State
	saved []byte
	now   time.Duration
	set   cluster.Settings
	held  bool
}

func (w *world) setting(t *testing.T, key, value string) {
	t.Helper()
	var err error
	switch key {
	case "max_passes":
		_, err = fmt.Sscan(value, &w.set.MaxPasses)
	case "stall_passes":
		_, err = fmt.Sscan(value, &w.set.StallPasses)
	case "force_promote_after":
		w.set.ForcePromoteAfter, err = time.ParseDuration(value)
	default:
		t.Fatalf("unknown setting %s", key)
	}
	if err != nil {
		t.Fatal(err)
	}
}

func (w *world) restart(t *testing.T) string {
	t.Helper()
	w.now = time.Second
	if w.saved == nil {
		w.s = New(cluster.PartitionID{Topic: 3}, 7, "a")
		return "nothing was journaled\n" + w.show(nil)
	}
	s, err := Decode(w.saved)
	if err != nil {
		t.Fatal(err)
	}
	w.s = s
	return w.show(nil)
}

func (w *world) step(t *testing.T, line string) string {
	t.Helper()
	e, at := steps.Event(t, line, Name, events...)
	if at > 0 {
		w.now = at
	}
	before := w.s.Phase
	var effects []Effect
	w.s, effects = Step(w.s, Input{Now: w.now, Jitter: 1023, Settings: w.set, Held: w.held, Event: e})
	for _, x := range effects {
		if x == Save {
			b, err := w.s.Encode()
			if err != nil {
				t.Fatal(err)
			}
			w.saved = b
		}
	}
	return fmt.Sprintf("%s: %s -> %s", Name(e), before, w.show(effects))
}

// show prints the phase, the effects, and what operators see.
func (w *world) show(effects []Effect) string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s", w.s.Phase)
	if !w.s.InFlight && w.s.Phase != Done && w.s.RetryAt > 0 {
		fmt.Fprintf(&b, " until %s", w.s.RetryAt)
	}
	for _, e := range effects {
		fmt.Fprintf(&b, "\n  %s", e)
		if e == Work {
			b.WriteString(w.given())
		}
	}
	if w.s.Shown() == cluster.PhaseReady {
		b.WriteString("\n  (ready)")
	}
	if w.s.NonConverged {
		b.WriteString("\n  (non-converged)")
	}
	if w.s.LastError != "" {
		fmt.Fprintf(&b, "\n  (%s: %s)", w.s.Shown(), w.s.LastError)
	}
	b.WriteString("\n")
	return b.String()
}

// given formats the state fields that the phase's work uses.
func (w *world) given() string {
	s := w.s
	switch s.Phase {
	case Measuring:
		if s.Rehearsing {
			return " rehearsing"
		}
	case CopyingTail, Verifying, Installing, Revoking:
		return fmt.Sprintf(" handoff=%d", s.Handoff)
	case Flipping:
		return fmt.Sprintf(" handoff=%d nonce=%x…", s.Handoff, s.Nonce[:2])
	case Promoting:
		return " meta=" + string(s.Meta)
	case ForceFlipping:
		return fmt.Sprintf(" incarnation=%d leo=%d read_hwm=%d accept_loss=%t",
			s.SourceIncarnation, s.ForcedLEO, s.ReadHWM, s.AcceptLoss)
	case Opening:
		return fmt.Sprintf(" epoch=%d", s.Epoch)
	case Reporting:
		return fmt.Sprintf(" epoch=%d freeze=%s passes=%d attempts=%d converged=%t",
			s.Epoch, s.Stats.Freeze, s.Stats.Passes, s.Stats.Attempts, s.Stats.Converged)
	}
	return ""
}

// events lists the events that scripts can name, with the defaults of their fields.
var events = []Event{
	Started{}, Ticked{}, PromoteAsked{}, SourceSeen{}, Hinted{}, Retried{}, Begun{
		Measured: Measured{Meta: []byte("meta")},
	}, Measured{Meta: []byte("meta")}, Copied{},
	FreezeGranted{Nonce: cluster.Nonce{0, 1}}, Verified{}, FlipAnswered{}, FlipRefused{Message: "refused"},
	Promotable{}, MoveRead{}, Succeeded{}, Failed{Message: "no luck"},
}

// TestTransitionsPage checks that testdata/transitions.md matches Transitions.
func TestTransitionsPage(t *testing.T) {
	var rows []string
	for _, tr := range Transitions {
		rows = append(rows, steps.Row(tr.From, tr.Event, tr.To, tr.Why))
	}
	steps.Table(t, rows...)
}

func FuzzDecode(f *testing.F) {
	s := New(cluster.PartitionID{Topic: 3, Index: 1}, 7, "a")
	s.Meta, s.Nonce, s.Handoff = []byte("m"), cluster.Nonce{1, 2}, 4
	b, err := s.Encode()
	if err != nil {
		f.Fatal(err)
	}
	f.Add(b)
	f.Add([]byte{FormatVersion, '{', '}'})
	f.Add([]byte{})
	f.Fuzz(func(t *testing.T, b []byte) {
		s, err := Decode(b)
		if err != nil {
			if cluster.ReasonOf(err) != cluster.ReasonCorrupt {
				t.Fatalf("decode %q: %v, want CORRUPT", b, err)
			}
			return
		}
		again, err := s.Encode()
		if err != nil {
			t.Fatal(err)
		}
		s2, err := Decode(again)
		if err != nil {
			t.Fatalf("decode what was encoded from %q: %v", b, err)
		}
		third, err := s2.Encode()
		if err != nil || string(third) != string(again) {
			t.Fatalf("encoding is not stable: %q, %q, %v", again, third, err)
		}
		Step(s, Input{Settings: cluster.DefaultSettings(), Event: Started{Installed: true, Handoff: 1}})
	})
}

func TestI5ARestartDoesNotFlipAnUncheckedCopy(t *testing.T) {
	for unchecked, want := range map[bool]Phase{false: Flipping, true: Revoking} {
		s := New(cluster.PartitionID{Topic: 1}, 9, "a")
		s.Phase, s.Handoff, s.Nonce = Installing, 1, cluster.Nonce{1}
		e := Started{Installed: true, Handoff: 1, Unchecked: unchecked}
		if s, _ = Step(s, Input{Settings: cluster.DefaultSettings(), Event: e}); s.Phase != want {
			t.Errorf("unchecked %t: the phase is %v, want %v", unchecked, s.Phase, want)
		}
	}
}
