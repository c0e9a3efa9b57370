package partitionlog

import (
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"pgregory.net/rapid"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

func TestRetentionPreviewMatchesEnforcement(t *testing.T) {
	rapid.Check(t, func(r *rapid.T) {
		const records = 20
		s := openWith(t, Options{
			FS: vfs.NewMem(), SegmentBytes: 1000, Clock: func() time.Time { return time.UnixMilli(records + 5) },
			Follows: func(_, _ cluster.TopicID) bool { return true },
		})
		l := openPart(t, s)
		for i := range int64(records) {
			put(t, l, store.Record{Time: i + 1, Value: make([]byte, 400)})
		}
		offset := func(label string) cluster.Offset { return cluster.Offset(rapid.IntRange(1, records).Draw(r, label)) }
		committed := offset("committed")
		must(t, l.Commit("billing", committed, nil))
		if rapid.Bool().Draw(r, "followed") {
			must(t, l.Hold(9, offset("follower")))
		}
		keep, size := time.Duration(rapid.IntRange(0, 30).Draw(r, "retention"))*time.Millisecond, l.Size()
		p := l.PreviewRetention(keep)
		if l.Size() != size {
			r.Fatal("the preview deleted records")
		}
		l.SetRetention(keep)
		must(t, s.EnforceRetention())
		start, freed := l.LogStart(), size-l.Size()
		if p.Records != uint64(start) || p.Bytes != freed || (len(p.LaggingGroups) == 1) != (committed < start) {
			r.Fatalf("previewed %+v, but %d records and %d bytes were deleted", p, start, freed)
		}
	})
}
