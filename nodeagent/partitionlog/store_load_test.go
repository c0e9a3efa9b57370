package partitionlog

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// Open removes the duplicate that a power failure during a rename leaves behind, and still finds the other copies in
// the same directory.
func TestTwinDoesNotHideOtherCopies(t *testing.T) {
	fs := vfs.NewCrashableMem()
	s := openStore(t, fs, 1<<20)
	create := func(id store.Identity) {
		t.Helper()
		must.OK(t, s.Create(part, id))
	}
	create(5)
	must.OK(t, s.Quarantine(part, 5))
	create(3)
	twin := s.quarantineDir(part, 3)
	if ok, err := vfs.Clone(fs, fs, s.activeDir(part), twin, vfs.CloneSync); err != nil || !ok {
		t.Fatal(ok, err)
	}
	must.OK(t, s.Shutdown())
	s = openStore(t, fs, 1<<20)
	copies, err := s.Copies()
	must.OK(t, err)
	places := map[store.Place]store.Identity{}
	for _, c := range copies {
		places[c.Place] = c.Identity
	}
	if len(copies) != 2 || places[store.Active] != 3 || places[store.Quarantined] != 5 {
		t.Errorf("copies %+v, want identity 3 active and 5 in quarantine", copies)
	}
	if _, err := fs.Stat(twin); err == nil {
		t.Errorf("%s is still there", twin)
	}
}

// An operator has restored an older backup of the copy that is in quarantine.
func TestI9QuarantinedCopyWithMoreRecordsIsNoTwin(t *testing.T) {
	fs := vfs.NewCrashableMem()
	s := openStore(t, fs, 1<<20)
	must.OK(t, s.Create(part, 3))
	_, err := vfs.Clone(fs, fs, s.activeDir(part), "backup", vfs.CloneSync)
	must.OK(t, err)
	must.OK(t, s.Open(part, 1))
	l, err := s.Log(part)
	must.OK(t, err)
	_, err = l.Append(t.Context(), []store.Record{{Time: 1, Value: []byte("after the backup")}})
	must.OK(t, err)
	must.OK(t, s.Quarantine(part, 3))
	must.OK(t, s.Shutdown())
	must.OK(t, fs.Rename("backup", s.activeDir(part)))

	records := 0
	must.OK(t, openStore(t, fs, 1<<20).ReadQuarantined(part, 3, 0, func(store.Record) error {
		records++
		return nil
	}))
	if records != 1 {
		t.Errorf("the quarantined copy has %d records", records)
	}
}
