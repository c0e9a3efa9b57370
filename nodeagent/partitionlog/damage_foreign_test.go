package partitionlog

import (
	"bytes"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/health"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// retimed returns a valid segment with the same offsets and size, whose records were written at other times.
func retimed(t *testing.T, segment []byte, shift int64) (out []byte) {
	t.Helper()
	for len(segment) > 0 {
		r, n, err := decodeFrame(segment)
		must.OK(t, err)
		r.Time += shift
		out, segment = appendFrame(out, r.Offset, &r), segment[n:]
	}
	return out
}

func TestSegmentOfAnotherPartitionIsNotServed(t *testing.T) {
	for name, c := range map[string]struct {
		segment int
		shift   int64
		restart bool
	}{
		"newer": {1, 1, false}, "older": {1, -1, false}, "active": {3, -1, false},
		"newer, after a restart": {0, 1, true}, "older, after a restart": {2, -1, true},
	} {
		t.Run(name, func(t *testing.T) {
			fs := vfs.NewMem()
			s, l := filledLog(t, fs)
			x, _ := l.extentLocked(l.segments()[c.segment])
			must.OK(t, writeSynced(fs, x.path, retimed(t, fileContent(t, fs, x.path), c.shift)))
			if !c.restart {
				_, err := s.Verify(bg, part, 0)
				must.OK(t, err)
			}
			for i := 0; c.restart && i < 2; i++ { // the damage must still be detected after a second restart
				must.OK(t, s.Close(part))
				l = serve(t, s, 1)
			}
			damage := l.Damage()
			if len(damage) != 1 || !strings.Contains(damage[0].Cause, "another partition") ||
				!reported(s, health.Damaged) {
				t.Fatalf("damage: %v", damage)
			}
			wantReadable(t, l, appendRanges(nil,
				cluster.OffsetRange{To: x.base}, cluster.OffsetRange{From: x.end, To: testRecords})...)

			_, err := s.Repair(bg, part, RepairOptions{Fetch: fetchOriginals})
			must.OK(t, err)
			wantReadable(t, serve(t, s, 1), cluster.OffsetRange{To: testRecords})
		})
	}
}

func TestStrayFileHidesNoRecords(t *testing.T) {
	for _, segment := range []int{0, 1, 3} {
		fs := vfs.NewMem()
		s, l := filledLog(t, fs)
		stray := segmentName(l.segments()[segment].base + 1)
		must.OK(t, s.Close(part))
		must.OK(t, writeSynced(fs, l.path(stray), []byte("stray")))

		l = serve(t, s, 1)
		wantReadable(t, l, cluster.OffsetRange{To: testRecords})
		putEach(t, l, testRecords, testRecords+1)
		if kept := fileContent(t, fs, fs.PathJoin(s.placeDir(damagedName, part), stray)); !bytes.Equal(kept,
			[]byte("stray")) {
			t.Errorf("segment %d: the stray file now holds %q", segment, kept)
		}
	}
}
