package redis

import (
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

const snapshotHeader = "REDIS0010\xfa\x09redis-ver\x067.0.15\xfa\x0aredis-bits\xc0\x40" +
	"\xfa\x05ctime\xc2\x00\x00\x00\x60\xfa\x08used-mem\xc2\x00\x00\x0e\x00\xfa\x08aof-base\xc0\x00\xff"

func TestIdentityOfADirectory(t *testing.T) {
	d, p := New(dbhost.Host{}), driver.Partition{Name: "db/0", Directory: t.TempDir()}
	s := d.newServer(p)
	s.account, s.Settings = dbhost.Self(), settings{"save": "", "appendonly": "no"}
	step := func(what string, lacksData bool, generation uint64, anchors []string, err error) {
		t.Helper()
		must.OK(t, err)
		if d.LacksData(p) != lacksData || d.Generation(p) != generation || !slices.Equal(d.Anchors(p), anchors) {
			t.Fatalf("%s: got %t, %d, %v", what, d.LacksData(p), d.Generation(p), d.Anchors(p))
		}
	}
	own := []string{anchorFile}
	step("no persistence", false, 0, own, s.save())
	if !dbhost.Exists(filepath.Join(p.Directory, anchorFile)) {
		t.Fatal("the anchor was not created")
	}
	s.Settings["save"] = "60 1"
	step("before the first snapshot", true, 0, own, s.save())
	dump := filepath.Join(p.Directory, "dump.rdb")
	step("saved", false, 0x60000000, own, os.WriteFile(dump, []byte(snapshotHeader), 0o600))
	must.OK(t, os.Mkdir(filepath.Join(p.Directory, "appendonlydir"), 0o700))
	s.Settings["appendonly"] = "yes"
	step("append-only file", false, 0x60000000, append(own, "appendonlydir"), s.save())
	s.Undo = settings{"appendonly": "no"}
	step("temporary append-only file", false, 0x60000000, own, s.save())
}

func FuzzSnapshotTime(f *testing.F) {
	f.Add([]byte(snapshotHeader))
	f.Fuzz(func(t *testing.T, header []byte) {
		// A longer header never changes a time that a shorter one has yielded.
		if short := snapshotTime(header[:len(header)/2]); short != 0 && short != snapshotTime(header) {
			t.Errorf("%d, then %d", short, snapshotTime(header))
		}
	})
}
