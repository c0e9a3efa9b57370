package move

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

func TestFingerprintIgnoresWhatVaries(t *testing.T) {
	for _, c := range []struct {
		a, b string
		same bool
	}{
		{"2031-01-02 09:59:59.9 UTC [811] FATAL: no", "2031-01-03 10:00:00.123 UTC [12345] FATAL: no", true},
		{"invalid record at 0/3000060", "invalid record at 1A/FFABCDEF", true},
		{"invalid record at 0/ABCDEF", "invalid record at F/12", true},
		{"segment 00000001000000000000000A is gone", "segment 0000000100000000000000FF is gone", true},
		{"77:M 02 Jan 2031 10:00:00.000 # Can't bind", "1234:M 03 Jan 2031 11:00:01.555 # Can't bind", true},
		{"exited after 1m2.5s", "exited after 900ms", true},
		{"FATAL: permission denied", "FATAL: no such file", false},
		{`could not open "base/1"`, `could not open "global/1"`, false},
	} {
		if same := fingerprint(c.a) == fingerprint(c.b); same != c.same {
			t.Errorf("%q and %q: same is %t", c.a, c.b, same)
		}
	}
}

// failingMove is a warm move whose attempts the test ends.
type failingMove struct {
	State
	now time.Duration
}

func newFailingMove(s State) *failingMove {
	m := &failingMove{State: s}
	m.step(Started{})
	return m
}

// step applies an event, and answers reads and waits until the next attempt begins or the move halts.
func (m *failingMove) step(e Event) {
	m.now += MaxBackoff
	m.State, _ = Step(m.State, Input{Now: m.now, Settings: cluster.DefaultSettings(), Event: e})
	switch {
	case m.Phase == Querying:
		m.step(MoveRead{Current: true})
	case m.Phase == Waiting && !m.halted():
		m.step(Ticked{})
	}
}

func TestRepeatedStandbyFailuresHalt(t *testing.T) {
	for name, c := range map[string]struct {
		errors  []string
		standby bool
		halts   bool
	}{
		"once":                {[]string{"pid 1: bad"}, true, false},
		"twice":               {[]string{"pid 1: bad", "pid 22: bad"}, true, true},
		"different errors":    {strings.Fields("a b c d"), true, false},
		"alternating errors":  {strings.Fields("a b a"), true, true},
		"never the same":      {strings.Fields("a b c d e"), true, true},
		"an unreachable peer": {strings.Fields(strings.Repeat("refused ", 50)), false, false},
	} {
		t.Run(name, func(t *testing.T) {
			m := newFailingMove(New(cluster.PartitionID{Topic: 3}, 7, "a"))
			for _, text := range c.errors {
				if m.Phase != Beginning {
					t.Fatalf("before %q the move is %s: %s", text, m.Phase, m.LastError)
				}
				m.step(Failed{Message: text, Standby: c.standby})
			}
			if blocked := m.Shown() == cluster.PhaseBlocked; blocked != c.halts {
				t.Errorf("the move is %s: %s", m.Shown(), m.LastError)
			}
		})
	}
}

func TestOnlyAnOperatorResumesAHaltedStandby(t *testing.T) {
	m := newFailingMove(New(cluster.PartitionID{Topic: 3}, 7, "a"))
	fail := func(pid int) { m.step(Failed{Message: fmt.Sprintf("process %d found no locale", pid), Standby: true}) }
	restart := func() {
		journal, err := m.Encode()
		if err != nil {
			t.Fatal(err)
		}
		s, err := Decode(journal)
		if err != nil {
			t.Fatal(err)
		}
		m = newFailingMove(s)
	}
	wantHalted := func(when string) {
		t.Helper()
		if m.Shown() != cluster.PhaseBlocked || !strings.Contains(m.LastError, "found no locale") ||
			!strings.Contains(m.LastError, "halted to avoid") || m.Remedy.Action != cluster.RetryMove {
			t.Fatalf("%s the move is %s: %s", when, m.Shown(), m.LastError)
		}
	}
	fail(1)
	restart()
	fail(2)
	wantHalted("after two failures")
	restart()
	m.step(Ticked{})
	m.step(Retried{Automatic: true})
	wantHalted("after a restart and a wait")
	m.step(Retried{})
	if m.Phase != Beginning {
		t.Fatalf("after the retry the move is %s", m.Phase)
	}
	fail(3)
	wantHalted("after one more failure")
}

func TestPassesDoNotResetTheBackoffOfAnUngrantedFreeze(t *testing.T) {
	m := newFailingMove(New(cluster.PartitionID{Topic: 3}, 7, "a"))
	for want := uint32(1); want <= 10; want++ {
		m.step(Begun{Incarnation: 1, Warm: true, Measured: Measured{Total: 9, Unconfirmed: 1}})
		m.step(Copied{Bytes: 9, Elapsed: time.Millisecond})
		m.step(Measured{Total: 9})
		if m.Phase != Preparing {
			t.Fatalf("the move is %s", m.Phase)
		}
		if m.step(Failed{Message: "no leader"}); m.Failures != want {
			t.Fatalf("failure %d counts as %d", want, m.Failures)
		}
	}
}

func TestARemedyLastsAsLongAsItsError(t *testing.T) {
	m := newFailingMove(New(cluster.PartitionID{Topic: 3}, 7, "a"))
	cancel := cluster.Remedy{Action: cluster.CancelMove}
	for _, next := range [][]Event{
		{Failed{Message: "another error"}},
		{Begun{Incarnation: 1, Measured: Measured{Total: 9, Missing: 9}}, Copied{Bytes: 9}},
	} {
		if m.step(Failed{Message: "lost", Blocked: true, Remedy: cancel}); m.Phase != Beginning || m.Remedy != cancel {
			t.Fatalf("while %s, the remedy is %v", m.Phase, m.Remedy)
		}
		for _, e := range next {
			m.step(e)
		}
		if m.Remedy != (cluster.Remedy{}) {
			t.Errorf("the remedy of %q is %v", m.LastError, m.Remedy)
		}
	}
}

func TestRepeatedReadErrorsHalt(t *testing.T) {
	m := newFailingMove(New(cluster.PartitionID{Topic: 1}, 7, "a"))
	unreadable := Failed{Message: "read table: EIO", Remedy: cluster.Remedy{Action: cluster.CheckSourceDisk}}
	halts := func(want bool) {
		t.Helper()
		if got := m.Phase == Waiting && m.Remedy.Action == cluster.RescueFiles; got != want {
			t.Fatalf("the move is %s with %q and %v", m.Phase, m.LastError, m.Remedy)
		}
	}
	m.step(unreadable)
	halts(false)
	m.step(Failed{Message: "connection refused"})
	halts(false)
	m.step(unreadable)
	halts(true)

	journaled, err := m.Encode()
	if err != nil {
		t.Fatal(err)
	}
	restarted, err := Decode(journaled)
	if err != nil {
		t.Fatal(err)
	}
	m = newFailingMove(restarted)
	m.step(Retried{Automatic: true})
	halts(true)
	if !strings.Contains(m.LastError, "table") || !strings.Contains(m.LastError, cluster.HaltedMarker) {
		t.Errorf("the error is %q", m.LastError)
	}
	m.step(Retried{})
	halts(false)
	m.step(unreadable)
	halts(true)
}
