package partitionlog

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// TestStateSurvivesPowerCuts cuts the power before each write to a state file whose state keeps growing, so that it
// sometimes needs longer slots. The file must hold either the last saved state or the one being written.
func TestStateSurvivesPowerCuts(t *testing.T) {
	mem := vfs.NewCrashableMem()
	rng := rand.New(rand.NewPCG(5, 6))
	written, updates, cuts := uint64(0), 0, 0
	fs := errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind.ReadOrWrite() != errorfs.OpIsWrite || written == 0 {
			return nil
		}
		if op.Kind == errorfs.OpFileWriteAt {
			updates++
		}
		for _, percent := range []int{0, 30, 70, 100} {
			cuts++
			st, err := readState(mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: percent, RNG: rng}), "d")
			if err != nil {
				t.Fatalf("power cut before %v of %s, with %d%% of what was not synced: %v",
					op.Kind, op.Path, percent, err)
			}
			if got := uint64(st.LogStart); got != written && got != written+1 {
				t.Fatalf("power cut before %v of %s: state %d, want %d or the one after it",
					op.Kind, op.Path, got, written)
			}
		}
		return nil
	}))
	must.OK(t, errors.Join(mem.MkdirAll("d", dirMode), syncDir(mem, "")))
	f := stateFile{fs: fs, dir: "d"}
	for n := uint64(1); n <= 60; n++ {
		st := &state{LogStart: cluster.Offset(n)}
		for g := range int(n * 5) {
			st.Groups = append(st.Groups, store.GroupOffset{Group: fmt.Sprintf("%04d%s", g, strings.Repeat("g", 60))})
		}
		write := f.update
		if n%13 == 0 {
			write = f.replace
		}
		must.OK(t, write(st))
		written = n
	}
	if updates < 40 || cuts < 500 {
		t.Fatalf("%d updates in place and %d power cuts, want more", updates, cuts)
	}
}

// A failed update may still reach the disk, or lose the pages of both slots. The next update must write a new file.
func TestUpdateAfterAFailure(t *testing.T) {
	mem := vfs.NewMem()
	fail := false
	fs := errorfs.Wrap(mem, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if fail && op.Kind == errorfs.OpFileSyncData {
			return errors.New("input/output error")
		}
		return nil
	}))
	f := stateFile{fs: fs}
	for n := range 3 {
		must.OK(t, f.update(&state{LogStart: cluster.Offset(n)}))
	}
	fail = true
	if err := f.update(&state{LogStart: 3}); err == nil {
		t.Fatal("an update was durable that the disk refused")
	}
	if err := f.update(&state{LogStart: 4}); err != nil {
		t.Fatalf("after a sync that failed: %v; want a new file", err)
	}
	if st, err := readState(mem, ""); err != nil || st.LogStart != 4 {
		t.Fatalf("state %+v, %v; want the last one", st, err)
	}
}

// If either slot is damaged, the state is either reported as unreadable, or has the current log start and a group at
// most one commit behind.
func TestDamagedStateLosesOffsetsOnly(t *testing.T) {
	fs := vfs.NewMem()
	s := openStore(t, fs, 0)
	l := openPart(t, s)
	putEach(t, l, 0, 9)
	commit := func(off cluster.Offset) {
		t.Helper()
		must.OK(t, l.Commit("g", off, nil))
	}
	commit(3)
	commit(4)
	must.OK(t, l.save(l.changedState(func() { l.view.logStart = 2 })))
	check := func(when string, readable bool) {
		t.Helper()
		path := fs.PathJoin(s.activeDir(part), stateName)
		for _, slot := range []int64{0, slotUnit} {
			flip(t, fs, path, slot+int64(slotHeader))
			st, err := readState(fs, s.activeDir(part))
			if err != nil && readable ||
				err == nil && (st.LogStart != 2 || len(st.Groups) != 1 || st.Groups[0].Offset < 4) {
				t.Errorf("%s, with damage at %d: state %+v, %v; want log start 2, and the group at 4 or 5",
					when, slot, st, err)
			}
			flip(t, fs, path, slot+int64(slotHeader))
		}
	}
	check("after the log start", false)
	commit(5)
	check("after another commit", true)
}
