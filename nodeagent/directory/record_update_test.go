package directory

import (
	"errors"
	"os"
	"testing"

	"github.com/naradctl/naradctl-plane/test/rig/must"
)

func TestOnlyADeferredUpdateOutlastsAFailedWrite(t *testing.T) {
	ps := (&partitionTable{root: rootDir(t.TempDir())}).ensure(part)
	dir := ps.activeDir()
	must.OK(t, errors.Join(makeDir(dir), ps.createRecord(record{Identity: 8}), os.Rename(dir, dir+".gone")))
	ps.updateLater(func(r *record) { r.Replaced = 0 })
	must.OK(t, ps.flush()) // nothing has changed, so nothing is written

	ps.updateLater(func(r *record) { r.Replaced = 9 })
	if ps.update(func(r *record) { r.Frozen = true }) == nil || ps.flush() == nil {
		t.Fatal("a record was written to a missing directory")
	}
	must.OK(t, errors.Join(os.Rename(dir+".gone", dir), ps.flush()))
	saved, err := readRecord(dir)
	must.OK(t, err)
	if want := (record{Identity: 8, Replaced: 9}); saved != want || ps.current() != want {
		t.Errorf("the disk has %+v and the memory %+v; want %+v", saved, ps.current(), want)
	}
}
