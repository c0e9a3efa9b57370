package partitionlog

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

func TestRebuildListsAMissingEnd(t *testing.T) {
	fs := vfs.NewMem()
	s, l := filledLog(t, fs)
	segments := l.segments()
	last := segments[len(segments)-1]
	must.OK(t, s.Shutdown())
	must.OK(t, fs.Remove(l.path(stateName)))
	must.OK(t, fs.Remove(l.path(last.name)))
	s = openStore(t, fs, testSegment)
	must.OK(t, s.Reached(part, testRecords, false))

	lost := cluster.OffsetRanges{{From: last.base, To: testRecords}}
	if v, err := s.Verify(bg, part, 0); err != nil || len(v.Damage) != 2 || v.Damage[1].From != last.base {
		t.Fatalf("%+v, %v", v, err)
	}
	_, err := s.Repair(bg, part, RepairOptions{AcceptStateLoss: true})
	if err == nil || !strings.Contains(err.Error(), "not accepted") {
		t.Fatalf("repair without accepting the lost records: %v", err)
	}
	done, err := s.Repair(bg, part, RepairOptions{AcceptStateLoss: true, AcceptLoss: lost})
	if err != nil || !slices.Equal(done.Lost, lost) {
		t.Fatalf("%+v, %v", done, err)
	}
	if l := serve(t, s, 1); l.LogStart() < testRecords || l.HWM()-l.LogStart() != last.base {
		t.Errorf("offsets are reused or records are missing: the log holds %d to %d", l.LogStart(), l.HWM())
	}
}

func TestUnreadableDirectoryClosesOnlyItsPartition(t *testing.T) {
	dir := t.TempDir()
	broken, intact := cluster.PartitionID{Topic: 7}, cluster.PartitionID{Topic: 7, Index: 1}
	s, err := Open(Options{Dir: dir})
	must.OK(t, err)
	must.OK(t, s.Create(intact, 7))
	must.OK(t, s.Shutdown())
	must.OK(t, os.WriteFile(filepath.Join(dir, activeName, "7", "0"), nil, 0o600))

	s, err = Open(Options{Dir: dir})
	must.OK(t, err)
	defer s.Shutdown()
	must.OK(t, s.Open(intact, 1))
	if err := s.Open(broken, 1); err == nil || !strings.Contains(err.Error(), "not a directory") {
		t.Errorf("open: %v", err)
	}
	if err := s.Create(broken, store.Identity(broken.Topic)); err == nil {
		t.Error("an empty log was created in its place")
	}
	if _, err := s.Repair(bg, broken, RepairOptions{AcceptStateLoss: true}); err == nil {
		t.Error("its state file was rebuilt")
	}
}
