package directory

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/naradctl/naradctl-plane/test/rig/mounts"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// A move must be able to fence and delete adopted data whose disk has no space for a notice.
func TestAdoptedDataLeavesAFullDisk(t *testing.T) {
	disk := mounts.NewSmall(t, 1<<20)
	dir := filepath.Join(disk.Dir, "service")
	must.OK(t, os.MkdirAll(filepath.Join(dir, "sub"), 0o755))
	must.OK(t, os.WriteFile(filepath.Join(dir, "sub", "notes"), []byte("before\n"), 0o600))
	s := adopting(t, t.TempDir(), dir, newNotes())
	must.OK(t, s.Create(part, topicID))
	must.OK(t, s.Open(part, 1))
	disk.Fill()

	must.OK(t, s.Freeze(t.Context(), part, token(1)))
	if info, err := os.Lstat(dir); err != nil || !info.Mode().IsRegular() {
		t.Fatalf("the path is not fenced: %v, %v", info, err)
	}
	must.OK(t, s.Thaw(part, token(1)))
	has(t, filepath.Join(dir, "sub", "notes"), "before")

	must.OK(t, s.Freeze(t.Context(), part, token(2)))
	must.OK(t, s.Close(part))
	// The first attempt frees the space that the final notice needs.
	if s.Delete(part, store.Active, topicID) != nil {
		must.OK(t, s.Delete(part, store.Active, topicID))
	}
	has(t, dir, "is on another host by now")
}

// The same holds for a copy in the store's own directory, where the freeze also has to be recorded.
func TestAStoredCopyLeavesAFullDisk(t *testing.T) {
	disk := mounts.NewSmall(t, 1<<20)
	// Only a monitored store reserves space.
	s := must.Get(Open(Options{Dir: filepath.Join(disk.Dir, "store"), Driver: newNotes(), Name: tenantName}))
	defer s.Shutdown()
	must.OK(t, s.Create(part, topicID))
	must.OK(t, s.Open(part, 1))
	disk.Fill()

	must.OK(t, s.Freeze(t.Context(), part, token(1)))
	must.OK(t, s.Close(part))
	must.OK(t, s.Delete(part, store.Active, topicID))
	disk.Free()
	s.root.keepReserve()
	if info, err := os.Stat(s.root.spaceReservePath()); err != nil || info.Size() != reserveBytes {
		t.Errorf("the reserve is not restored: %v, %v", info, err)
	}
}
