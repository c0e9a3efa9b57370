package directory

import (
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/naradctl/naradctl-plane/internal/host/treeaudit"
	"github.com/naradctl/naradctl-plane/test/rig/mounts"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/test/rig/need"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

func TestAMountPointIsFencedFromTheInside(t *testing.T) {
	dir := mounts.NewSmall(t, 1<<20).Dir
	must.OK(t, os.Chown(dir, 1234, 0))
	must.OK(t, os.Chmod(dir, 0o750))
	notes := filepath.Join(dir, "sub", "notes")
	must.OK(t, os.Mkdir(filepath.Dir(notes), 0o755))
	must.OK(t, os.WriteFile(notes, []byte("before\n"), 0o600))
	owner := func(path string, uid, mode uint32) {
		t.Helper()
		var st unix.Stat_t
		if err := unix.Stat(path, &st); err != nil || st.Uid != uid || st.Mode&0o777 != mode {
			t.Errorf("%s has owner %d and mode %o: %v", path, st.Uid, st.Mode, err)
		}
	}
	n := newNotes()
	s := adopting(t, t.TempDir(), dir, n)
	must.OK(t, s.Create(part, topicID))
	must.OK(t, s.Open(part, 1))
	if offer, err := s.Offer(t.Context(), part, 0); err != nil || len(offer.Blockers) > 0 {
		t.Fatalf("offer %+v: %v", offer, err)
	}

	must.OK(t, s.Freeze(t.Context(), part, token(1)))
	s = adopting(t, s.opts.Dir, dir, n)
	must.OK(t, s.OpenFrozen(part, 1, token(1)))
	owner(dir, 0, 0o700)
	owner(filepath.Join(dir, mountAwayName), 1234, 0o750)
	if os.MkdirAll(filepath.Dir(notes), 0o700) == nil || os.WriteFile(notes, nil, 0o600) == nil {
		t.Error("root can start a service on the frozen directory")
	}
	if m, err := s.Manifest(part, nil); err != nil || len(m.Files) != 2 {
		t.Errorf("manifest %+v: %v", m, err)
	}

	must.OK(t, s.Thaw(part, token(1)))
	has(t, notes, "before")
	owner(dir, 1234, 0o750)

	must.OK(t, s.Delete(part, store.Active, topicID))
	has(t, filepath.Join(dir, mountNoticeName), whyMoved)
	if left, _ := filepath.Glob(filepath.Join(dir, mountAwayName+"*")); len(left) > 0 {
		t.Errorf("%q was not deleted", left)
	}
}

func TestAnInterruptedMountFenceCanBeCompletedOrUndone(t *testing.T) {
	for _, complete := range []bool{false, true} {
		dir := t.TempDir()
		f := files{dir, filepath.Join(dir, mountAwayName)}
		names := []string{"fenced", "moved", "untouched"}
		for _, name := range names {
			must.OK(t, os.WriteFile(filepath.Join(dir, name), []byte(name), 0o600))
		}
		must.OK(t, f.fence("frozen"))
		must.OK(t, os.Remove(filepath.Join(dir, "moved")))
		must.OK(t, os.Rename(filepath.Join(f.away, "untouched"), filepath.Join(dir, "untouched")))
		if complete {
			must.OK(t, f.fence("frozen"))
		} else {
			must.OK(t, f.unfence())
		}
		for _, name := range names {
			has(t, filepath.Join(f.current(), name), name)
		}
		if entries, err := os.ReadDir(f.current()); err != nil || len(entries) != len(names) {
			t.Errorf("%s has %v: %v", f.current(), entries, err)
		}
	}
}

func TestAMountFenceAddsNoACL(t *testing.T) {
	dir := t.TempDir()
	// u::rwx, u:1234:r-x, g::---, m::r-x, o::---
	const acl = "\x02\x00\x00\x00\x01\x00\x07\x00\xff\xff\xff\xff\x02\x00\x05\x00\xd2\x04\x00\x00" +
		"\x04\x00\x00\x00\xff\xff\xff\xff\x10\x00\x05\x00\xff\xff\xff\xff\x20\x00\x00\x00\xff\xff\xff\xff"
	need.Available(t, "ACLs", unix.Setxattr(dir, "system.posix_acl_default", []byte(acl), 0))
	f, before := files{dir, filepath.Join(dir, mountAwayName)}, treeaudit.Access(dir)
	must.OK(t, f.fence("frozen"))
	if before == "" || accessChanged(f.away, before) {
		t.Error("the fenced copy has other attributes than the mount point")
	}
}

func TestAMountFenceNeverOverwritesData(t *testing.T) {
	dir := t.TempDir()
	f, dump := files{dir, filepath.Join(dir, mountAwayName)}, filepath.Join(dir, "dump")
	must.OK(t, os.WriteFile(dump, []byte("data"), 0o600))
	must.OK(t, f.fence("frozen"))
	must.OK(t, os.Remove(dump))
	must.OK(t, os.WriteFile(dump, []byte("stray"), 0o600))
	if f.fence("frozen") == nil || f.unfence() == nil {
		t.Error("the conflict was not reported")
	}
	has(t, filepath.Join(f.away, "dump"), "data")
	has(t, dump, "stray")
}
