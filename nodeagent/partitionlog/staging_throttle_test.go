package partitionlog

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/naradctl/naradctl-plane/internal/pacing"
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
	began := time.Now()
	put(t, l, rec(0))
	if !s.opts.Pacer.Yields() && time.Since(began) < pacing.Clients.Horizon {
		t.Error("an append does not count as a client")
	}
	defer s.appends.End(s.appends.Begin())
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
	s.opts.Pacer.SetDisabled(true)
	if alone() {
		t.Error("copies are still serialized with pacing disabled")
	}
}

// While clients are served, reading back is paced unless the copy is hurried.
func TestReadingBackIsPaced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &Store{opts: Options{Pacer: pacing.New()}}
		st := &staging{s: s}
		read := func() time.Duration {
			began := time.Now()
			for range 5 {
				must.OK(t, st.pace(t.Context(), pacing.MinRate/10))
			}
			return time.Since(began)
		}
		s.opts.Pacer.NewSignal(pacing.Clients).Begin()
		if took := read(); took < 390*time.Millisecond {
			t.Errorf("half a second's bytes took %s", took)
		}
		st.Hurry(true)
		if took := read(); took != 0 {
			t.Errorf("a hurried copy waited for %s", took)
		}
	})
	if openStore(t, vfs.NewMem(), 0).opts.Pacer != nil {
		t.Error("an in-memory store is paced")
	}
}

// The delay of a confirmation does not grow with the size of a segment.
func TestPacingOfALargeSegmentIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &Store{opts: Options{Pacer: pacing.New()}}
		s.opts.Pacer.NewSignal(pacing.Clients).Begin()
		pace, began := s.paceFirst(verifyStep), time.Now()
		for range 4 << 10 {
			must.OK(t, pace(t.Context(), 1<<20))
		}
		if took, want := time.Since(began), verifyStep/pacing.MinRate*time.Second; (took - want).Abs() > want/10 {
			t.Errorf("4 GiB were delayed by %s, want %s", took, want)
		}
	})
}

// Finalize runs during the freeze, so it must not yield to clients.
func TestFinalizeHurries(t *testing.T) {
	s := openDisk(t, t.TempDir(), nil)
	st, err := s.Stage(bg, part, 9)
	must.OK(t, err)
	defer s.appends.End(s.appends.Begin())
	if !st.Yields() {
		t.Error("a new copy does not yield")
	}
	finalize(t, st, store.Manifest{})
	if st.Yields() {
		t.Error("the copy yields after Finalize")
	}
	must.OK(t, st.Close())
}
