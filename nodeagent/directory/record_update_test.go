package directory

import (
	"errors"
	"os"
	"testing"

	"github.com/naradctl/naradctl-plane/test/rig/must"
)

func TestOnlyADeferredUpdateOutlastsAFailedWrite(t *testing.T) {
	sl := (&slotTable{root: rootDir(t.TempDir())}).ensure(part)
	dir := sl.activeDir()
	must.OK(t, errors.Join(makeDir(dir), sl.createRecord(record{Identity: 8}), os.Rename(dir, dir+".gone")))
	sl.updateLater(func(r *record) { r.Replaced = 0 })
	must.OK(t, sl.flush()) // nothing has changed, so nothing is written

	sl.updateLater(func(r *record) { r.Replaced = 9 })
	if sl.update(func(r *record) { r.Frozen = true }) == nil || sl.flush() == nil {
		t.Fatal("a record was written to a missing directory")
	}
	must.OK(t, errors.Join(os.Rename(dir+".gone", dir), sl.flush()))
	saved, err := readRecord(dir)
	must.OK(t, err)
	if want := (record{Identity: 8, Replaced: 9}); saved != want || sl.current() != want {
		t.Errorf("the disk has %+v and the memory %+v; want %+v", saved, sl.current(), want)
	}
}
