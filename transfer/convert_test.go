package transfer

import (
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

func TestInconsistentManifestIsRefused(t *testing.T) {
	valid := func() store.Manifest {
		return store.Manifest{
			LEO: 5, HWM: 4, LogStart: 1,
			Files: []store.File{
				{Name: "a", Size: 10, Blocks: []uint64{1}, Holes: []store.Hole{{To: 4}, {From: 4, To: 10}}},
				{Name: "b"},
			},
			Groups:   []store.GroupOffset{{Group: "g", Offset: 1}},
			Progress: []store.GroupProgress{{Group: "g", Acked: cluster.OffsetRanges{{From: 2, To: 4}}}},
		}
	}
	_, err := manifestFromProto(manifestToProto(valid()))
	must.OK(t, err)
	for name, c := range map[string]struct {
		damage func(*store.Manifest)
		want   string
	}{
		"watermark past the end": {func(m *store.Manifest) { m.HWM = 6 }, "high watermark 6"},
		"start past the end":     {func(m *store.Manifest) { m.LogStart = 6 }, "log start 6"},
		"path as a name":         {func(m *store.Manifest) { m.Files[1].Name = "sub/b" }, "file name"},
		"repeated name":          {func(m *store.Manifest) { m.Files[1].Name = "a" }, "file name"},
		"size overflows":         {func(m *store.Manifest) { m.Files[1].Size = 1 << 63 }, "more than a file can have"},
		"overlapping holes":      {func(m *store.Manifest) { m.Files[0].Holes[0].To = 5 }, "invalid holes"},
		"empty hole":             {func(m *store.Manifest) { m.Files[0].Holes[0].To = 0 }, "invalid holes"},
		"hole past the end":      {func(m *store.Manifest) { m.Files[0].Holes[1].To = 11 }, "invalid holes"},
		"too few digests":        {func(m *store.Manifest) { m.Files[0].Size += store.BlockSize }, "1 digests"},
		"ack past the watermark": {func(m *store.Manifest) { m.Progress[0].Acked[0].To = 5 }, "acknowledged ranges"},
	} {
		m := valid()
		c.damage(&m)
		_, err := manifestFromProto(manifestToProto(m))
		if cluster.ReasonOf(err) != cluster.ReasonCorrupt || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want CORRUPT with %q", name, err, c.want)
		}
	}
}
