package cli

import (
	"errors"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/types/known/durationpb"

	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

var timePrefix = regexp.MustCompile(`(?m)^\S+Z  `)

// wantProgress runs a script on a fake clock, and compares the lines that it prints.
func wantProgress(t *testing.T, script func(p *progress, pass func(time.Duration)), want ...string) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		script(newProgress(&out), func(d time.Duration) { <-time.After(d) })
		got := strings.Split(strings.TrimSpace(timePrefix.ReplaceAllString(out.String(), "")), "\n")
		if diff := cmp.Diff(want, got); diff != "" {
			t.Error(diff)
		}
	})
}

func TestDrainPrintsOneLinePerChange(t *testing.T) {
	wantProgress(t, func(p *progress, pass func(time.Duration)) {
		a, b := member("a", true, 2), member("b", true, 1)
		poll := func() { showDrain(p, []*planev1.Member{a, b}); pass(pollInterval) }
		for left := uint64(40); left >= 20; left-- {
			eta := durationpb.New(time.Duration(left) * pollInterval)
			a.Drain = &planev1.Estimate{RemainingBytes: left << 20, BytesPerSecond: 2 << 20, Eta: eta}
			poll()
		}
		for _, failures := range []string{"3", "4"} {
			text := "partition t/1: its move failed " + failures + " times"
			b.DrainBlockers = []*planev1.DrainBlocker{
				{Reason: "move_retrying", Act: true, Partition: &planev1.Partition{}, Text: text},
				{Reason: "owned", Text: "it owns 1 partition"},
			}
			poll()
		}
		a.Owned = 0
		for _, reason := range []string{"auditing", "accepts_records", "auditing", "not_reported"} {
			a.DrainBlockers = []*planev1.DrainBlocker{{Reason: reason}}
			poll()
		}
	},
		"a: 2 partitions left to move (~40 MiB at 2.0 MiB/s, about 20s)",
		"b: 1 partition left to move",
		"a: 2 partitions left to move (~20 MiB at 2.0 MiB/s, about 10s)",
		"b waits for partition t/1: its move failed 3 times",
		"a: comparing the moved data with its own copies",
		"a: all partitions have moved; waiting for its agent to finish")
}

func TestDrainExplainsAStepThatLasts(t *testing.T) {
	wantProgress(t, func(p *progress, pass func(time.Duration)) {
		a := member("a", true, 0)
		for _, text := range []string{"a brief step", "3 wait for node-2", "4 wait for node-2", "4 wait for node-3"} {
			a.DrainBlockers = []*planev1.DrainBlocker{{Reason: "no_statement", Text: text}}
			showDrain(p, []*planev1.Member{a})
			pass(10 * time.Second)
		}
	},
		"a: all partitions have moved; waiting for its agent to finish",
		"a is waiting: 3 wait for node-2",
		"a is waiting: 4 wait for node-3")
}

func TestMovePrintsOneLinePerChange(t *testing.T) {
	wantProgress(t, func(p *progress, _ func(time.Duration)) {
		w := &moveWaiter{progress: p}
		m := &planev1.MoveProgress{
			Phase: planev1.MovePhase_MOVE_PHASE_CATCHING_UP, TotalBytes: 9, FallbackReason: "it has no standby",
			FreezeForecast: durationpb.New(time.Second),
		}
		poll := func() {
			if done, err := w.running(t.Context(), &planev1.Move{Progress: m}); done || err != nil {
				t.Errorf("the wait has ended: %v", err)
			}
		}
		for m.DoneBytes = range uint64(5) {
			poll()
		}
		p.waiting(errors.New("no leader"))
		poll()
		m.Phase, m.FreezeForecast = planev1.MovePhase_MOVE_PHASE_FROZEN, nil
		poll()
	},
		"copying files: it has no standby",
		"catching up (0 B of 9 B copied, expected downtime ~1s)",
		"waiting: no leader",
		"catching up (4 B of 9 B copied, expected downtime ~1s)",
		"frozen (4 B of 9 B copied)")
}
