package partitionlog

import (
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// Copy steps are serialized only while clients are appending and the copy is not hurried.
func TestCopyYieldsToClients(t *testing.T) {
	s := openDisk(t, t.TempDir(), nil)
	l := openPart(t, s)
	staged, err := s.Stage(bg, part, 9)
	must.OK(t, err)
	defer func() {
		if err := staged.Close(); err != nil {
			t.Error(err)
		}
	}()
	st := staged.(*staging)
	alone := func() (alone bool) {
		st.serialized(func() {
			if alone = !s.copying.TryLock(); !alone {
				s.copying.Unlock()
			}
		})
		return alone
	}
	if alone() {
		t.Error("copies are serialized without clients")
	}
	put(t, l, rec(0))
	if !alone() {
		t.Error("copies are not serialized while clients are served")
	}
	st.Hurry(true)
	if alone() {
		t.Error("a hurried copy is serialized")
	}
	st.Hurry(false)
	if !alone() {
		t.Error("the copy is still hurried")
	}
	s.lastServed.Store(int64(time.Since(s.opened) - servingFor))
	if alone() {
		t.Error("copies are still serialized after the clients have left")
	}
}

// While clients are served, a throttled step is followed by a sleep of the same length.
func TestCopyRests(t *testing.T) {
	s := openDisk(t, t.TempDir(), nil)
	st := &staging{s: s}
	step := func() time.Duration {
		began := time.Now()
		st.throttled(func() { backoff.Sleep(bg, 20*time.Millisecond) })
		return time.Since(began)
	}
	s.served()
	if took := step(); took < 40*time.Millisecond {
		t.Errorf("a step of 20 ms and its rest took %s", took)
	}
	m := openStore(t, vfs.NewMem(), 0)
	if m.served(); m.serving() {
		t.Error("an in-memory store counts as serving")
	}
}

// Finalize runs during the freeze, so it must not yield to clients.
func TestFinalizeHurries(t *testing.T) {
	s := openDisk(t, t.TempDir(), nil)
	st, err := s.Stage(bg, part, 9)
	must.OK(t, err)
	s.served()
	if !st.Yields() {
		t.Error("a new copy does not yield")
	}
	finalize(t, st, store.Manifest{})
	if st.Yields() {
		t.Error("the copy yields after Finalize")
	}
	must.OK(t, st.Close())
}

func TestRestMatchesWorkDespiteCoarseTimers(t *testing.T) {
	const steps, step = 1000, 100 * time.Microsecond
	var credit restCredit
	credit.after(step, func(time.Duration) time.Duration { return time.Hour }) // a stall must not permit a long burst
	var rested time.Duration
	for range steps {
		credit.after(step, func(d time.Duration) time.Duration {
			d = max(d, time.Millisecond)
			rested += d
			return d
		})
	}
	if worked := steps * step; (rested - worked).Abs() > maxRestCredit {
		t.Errorf("rested %s for %s of work", rested, worked)
	}
}
