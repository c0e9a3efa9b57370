package partitionlog

import (
	"path/filepath"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/health"
	"github.com/naradctl/naradctl-plane/test/rig/mounts"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

type realDisk struct{ *mounts.Failing }

func (d realDisk) spoil(path string, at int64) { d.Spoil(path, at) }

// The page cache of a real file system fails many intact blocks along with a bad one.
func TestBadBlocksOnExt4(t *testing.T) {
	disk := realDisk{mounts.NewFailing(t)}
	options := func(name string) Options { return Options{Dir: filepath.Join(disk.Dir, name), ScrubRate: 1 << 40} }
	t.Run("while open", func(t *testing.T) { testBadBlocks(t, disk, options("open"), false, 70, 71, 100) })
	t.Run("at a restart", func(t *testing.T) { testBadBlocks(t, disk, options("restart"), true, 0, 70, -1) })
	t.Run("in the state file", func(t *testing.T) {
		s, l := fillTwoSegments(t, options("state"))
		must.OK(t, s.Shutdown())
		disk.spoil(l.path(stateName), 0)
		put(t, serve(t, openWith(t, options("state")), 1), rec(0))
	})
	t.Run("under an append", func(t *testing.T) {
		s := openWith(t, Options{Dir: filepath.Join(disk.Dir, "append")})
		l := openPart(t, s)
		putEach(t, l, 0, 20)
		disk.spoil(l.path(segmentName(0)), int64(l.Size())-1)
		before := disk.FailedReads()
		for range 20 {
			if _, err := l.Append(bg, []store.Record{rec(0)}); err == nil {
				t.Fatal("appended to an unreadable block")
			}
		}
		if n := disk.FailedReads() - before; n > 12 || !reported(s, health.Damaged) {
			t.Fatalf("%d failed reads, problems %v", n, s.Problems())
		}
		must.Get(s.Repair(bg, part, RepairOptions{Fetch: fetchOriginals}))
		put(t, serve(t, s, 1), rec(20))
		if got := values(t, serve(t, s, 1)); len(got) != 21 {
			t.Errorf("%d records after the repair", len(got))
		}
	})
}
