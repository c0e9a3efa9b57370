package handoff

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"

	"github.com/naradctl/naradctl-plane/test/rig/steps"
)

// TestScripts walks testdata/*.txt. Each line of an input is one event; the output is the phase that follows and
// the effects.
//
//	marked     the state of a marker that has just become durable
//	restored   the state of a marker that was found after a restart
//	step       one event per line: Name key=value …; "at=" sets the clock before it
func TestScripts(t *testing.T) {
	datadriven.Walk(t, "testdata", func(t *testing.T, path string) {
		if !strings.HasSuffix(path, ".txt") {
			return
		}
		var s State
		var now time.Duration
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			switch d.Cmd {
			case "marked":
				s, now = New(), time.Second
				return s.Phase.String() + "\n"
			case "restored":
				s, now = Restored(), time.Second
				return s.Phase.String() + "\n"
			case "step":
				var out strings.Builder
				for _, line := range strings.Split(strings.TrimSpace(d.Input), "\n") {
					e, at := steps.Event(t, views.Replace(line), Name, events...)
					if at > 0 {
						now = at
					}
					if Name(e) == "Froze" {
						e = Froze{Since: at}
					}
					before := s.Phase
					var effects []Effect
					s, effects = Step(s, Input{Now: now, Jitter: 1023, Event: e})
					fmt.Fprintf(&out, "%s: %s -> %s\n", Name(e), before, s.Phase)
					for _, x := range effects {
						fmt.Fprintf(&out, "  %s\n", show(s, x))
					}
				}
				return out.String()
			}
			t.Fatalf("unknown command %s", d.Cmd)
			return ""
		})
	})
}

// show formats an effect with the state fields that it uses.
func show(s State, e Effect) string {
	switch e := e.(type) {
	case Refuse:
		if e.Later {
			return "refuse for a while: " + e.Message
		}
		return "refuse: " + e.Message
	case Wait:
		return fmt.Sprintf("wait until %s", e.Until)
	}
	switch {
	case s.Phase == Granting:
		return fmt.Sprintf("work incarnation=%d nonce=%d…", s.Incarnation, s.Nonce[0])
	case s.Phase == Thawing && s.Handoff == FenceHandoff:
		return "work handoff=fence"
	case s.Phase == Freezing, s.Phase == Revoking, s.Phase == Thawing:
		return fmt.Sprintf("work handoff=%d", s.Handoff)
	case e == Answer{}:
		return fmt.Sprintf("answer handoff=%d nonce=%d… frozen_at=%s", s.Handoff, s.Nonce[0], s.FrozenAt)
	}
	return EffectName(e)
}

// events lists the events that scripts can name, with the defaults of their fields.
var events = []Event{
	Prepared{TTL: 10 * time.Second}, Granted{}, GrantRefused{Message: "refused"}, Froze{}, Progressed{}, BytesRead{},
	Restarted{}, Ticked{}, Revoked{},
	Hinted{}, GrantSeen{}, MovedAway{}, Fence{}, Registered{}, MoveRead{}, Succeeded{}, Failed{Message: "no luck"},
}

// views translates the names of views in scripts.
var views = strings.NewReplacer("=current", fmt.Sprint("=", ViewCurrent), "=granted", fmt.Sprint("=", ViewGranted),
	"=cancelled", fmt.Sprint("=", ViewCancelled), "=away", fmt.Sprint("=", ViewAway))

// TestTransitionsPage checks that testdata/transitions.md matches Transitions.
func TestTransitionsPage(t *testing.T) {
	var rows []string
	for _, tr := range Transitions {
		rows = append(rows, steps.Row(tr.From, tr.Event, tr.To, tr.Why))
	}
	steps.Table(t, rows...)
}
