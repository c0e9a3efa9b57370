package main

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/rig/fabric"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/test/rig/need"
)

// TestShortChaosRun is a short run that needs no privileges: kills, pauses, bad links and operator commands.
func TestShortChaosRun(t *testing.T) {
	const seed = 250 // this schedule has some of everything
	shortRun(t, Options{Seed: seed, Duration: 15 * time.Second, Network: fabric.NewProxies(seed)})
}

// loopback connects daemons directly, for runs without link faults. The harness chooses their addresses.
type loopback struct{ fabric.Network }

func (loopback) Kind() string                     { return "loopback" }
func (loopback) Add(string) (fabric.Place, error) { return fabric.Place{}, nil }

// TestSecuredChaos runs with TLS and access control. Each drain adds an agent on a new host.
func TestSecuredChaos(t *testing.T) {
	dir := t.TempDir()
	v := shortRun(t, Options{
		Seed: 1, Duration: 6 * time.Second, Dir: dir, Secured: true, Only: []string{"drain", "kill", "moves"},
		Network: loopback{fabric.NewProxies(1)},
	})
	// The run settles only once every started agent is a member.
	_, err := os.Stat(filepath.Join(dir, "logs", "agent-11.log"))
	if err != nil || v.Faults["kill"] == 0 {
		t.Errorf("the run lacks a join or a kill: %v, %v", err, v.Faults)
	}
}

func shortRun(t *testing.T, o Options) *Verdict {
	need.Slow(t)
	if o.Binary == "" {
		o.Binary = must.Get(harness.Build(t.TempDir(), "faults"))
	}
	o.Dir = cmp.Or(o.Dir, t.TempDir())
	o.Agents = cmp.Or(o.Agents, 3)
	o.Say = t.Logf
	ctx, cancel := context.WithTimeout(t.Context(), 15*time.Minute)
	defer cancel()
	v, err := Run(ctx, o)
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range v.Violations {
		t.Error(s)
	}
	t.Log(v)
	return v
}

// TestSeedDeterminesThePlan checks that the seed determines the schedule, that every kind occurs, and that no fault
// outlasts the run.
func TestSeedDeterminesThePlan(t *testing.T) {
	const d = 20 * time.Minute
	everything := make([]*kind, len(kinds))
	for i := range kinds {
		everything[i] = &kinds[i]
	}
	a := Plan(7, d, everything)
	if !slices.Equal(a, Plan(7, d, everything)) {
		t.Error("one seed made two plans")
	}
	if slices.Equal(a, Plan(8, d, everything)) {
		t.Error("two seeds made one plan")
	}
	seen := map[*kind]int{}
	for _, s := range a {
		seen[s.Kind]++
		if s.At+s.For > d {
			t.Errorf("%v outlasts the run", s)
		}
	}
	for _, k := range everything {
		if seen[k] == 0 {
			t.Errorf("in %s no %s came", d, k)
		}
	}
}

// TestPlanOfOneKind checks that unsupported and unselected kinds are never scheduled.
func TestPlanOfOneKind(t *testing.T) {
	can, err := possible(Options{Only: []string{"kill", "disk-slow", "version", "pause"}})
	if fmt.Sprint(can) != "[kill pause]" || err != nil {
		t.Errorf("%v may come, %v", can, err)
	}
	if _, err := possible(Options{Only: []string{"quake"}}); err == nil {
		t.Error("a kind that does not exist was taken")
	}
}

func quietRun() *run {
	r := &run{ledger: harness.NewLedger(), began: time.Now()}
	r.Say = func(string, ...any) {}
	r.mu.performed = map[string]int{"kill": 2}
	return r
}

// TestVerdictFails checks that a run fails with an undelivered record, an unknown record, or no records at all.
func TestVerdictFails(t *testing.T) {
	r := quietRun()
	if r.judge().Pass() {
		t.Error("a run without records passes")
	}
	id := r.ledger.Open("orders")
	r.ledger.Acknowledged(id, 0, 2, time.Millisecond)
	r.ledger.Delivered(harness.Value(make([]byte, 12), id, 0))
	v := r.judge()
	if v.Pass() || !strings.Contains(v.String(), "chaos: FAIL") || !strings.Contains(v.String(), "lost=0 unread=1") {
		t.Errorf("an undelivered record: %s", v)
	}
	r.ledger.Delivered(harness.Value(make([]byte, 12), id, 1))
	if v := r.judge(); !v.Pass() || !strings.Contains(v.String(), "chaos: PASS") ||
		!strings.Contains(v.String(), "faults=2 (kill:2)") {
		t.Errorf("all delivered: %s, %v", v, v.Violations)
	}
	r.ledger.Delivered(harness.Value(make([]byte, 12), id+7, 0))
	if r.judge().Pass() {
		t.Error("a record that nobody produced passes")
	}
}

// TestRollbackExcusesOnlyItsOwnRecords checks that a disk rollback excuses only the records that were on that disk.
func TestRollbackExcusesOnlyItsOwnRecords(t *testing.T) {
	r := quietRun()
	id := r.ledger.Open("orders")
	r.ledger.Acknowledged(id, 0, 3, time.Millisecond)
	r.topicNames = map[cluster.TopicID]string{1: "orders", 2: "others"}
	of := func(topic cluster.TopicID, seq uint64) record {
		return record{topic, string(harness.Value(make([]byte, headSize), id, seq))}
	}
	older := content{records: map[record]bool{of(1, 0): true}}
	newer := content{records: map[record]bool{of(1, 0): true, of(1, 1): true, of(2, 2): true}}
	r.excuseMissing(older, newer)
	r.ledger.Delivered(harness.Value(make([]byte, headSize), id, 0))
	if v := r.judge(); v.Pass() || v.Tally.Unread != 1 || v.Tally.Taken != 1 || r.ledger.Outstanding() != 1 {
		t.Errorf("%s, %d outstanding: want one taken and one unread", v, r.ledger.Outstanding())
	}
	r.ledger.Delivered(harness.Value(make([]byte, headSize), id, 2))
	if v := r.judge(); !v.Pass() || r.ledger.Outstanding() != 0 {
		t.Errorf("%s, %d outstanding: want a pass", v, r.ledger.Outstanding())
	}
}

// TestUnexpectedExitIsAViolation checks that an unexpected exit is a violation, unless the daemon was removed or its
// disk was failing.
func TestUnexpectedExitIsAViolation(t *testing.T) {
	for name, tc := range map[string]struct {
		command string
		prepare func(*daemon)
		bad     bool
	}{
		"by itself":             {"exit 1", func(*daemon) {}, true},
		"without an error":      {"exit 0", func(*daemon) {}, true},
		"killed":                {"kill -9 $$", func(*daemon) {}, false},
		"disk":                  {"exit 1", func(d *daemon) { d.mayEndUntil = time.Now().Add(time.Minute) }, false},
		"sent away, and failed": {"exit 1", func(d *daemon) { d.leaving = true }, true},
	} {
		t.Run(name, func(t *testing.T) {
			r := quietRun()
			p := &harness.Process{
				Name: "x", Binary: "/bin/sh", Args: []string{"-c", tc.command}, LogPath: t.TempDir() + "/log",
			}
			if err := p.Start(); err != nil {
				t.Fatal(err)
			}
			<-p.Done()
			d := &daemon{Process: p}
			tc.prepare(d)
			r.mu.daemons = []*daemon{d}
			r.supervise()
			if got := len(r.violations()) > 0; got != tc.bad {
				t.Errorf("a violation: %t (%v), want %t", got, r.violations(), tc.bad)
			}
			d.startAt = time.Now().Add(-time.Second)
			if r.supervise(); !d.startAt.IsZero() {
				t.Error("it was not started again")
			}
			<-p.Done()
		})
	}
}

// TestLeakDetection checks the leak threshold and the measurement of a process's usage.
func TestLeakDetection(t *testing.T) {
	fresh := usage{goroutines: 60, files: 40}
	if (usage{goroutines: 150, files: 100}).exceeds(fresh) {
		t.Error("some kept connections are a leak")
	}
	if !(usage{goroutines: 400, files: 40}).exceeds(fresh) || !(usage{goroutines: 60, files: 400}).exceeds(fresh) {
		t.Error("hundreds of goroutines, or files, are no leak")
	}
	if _, err := os.ReadDir("/proc/self/fd"); err != nil {
		t.Errorf("open files can't be counted: %v", err)
	}
}
