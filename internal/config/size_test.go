package config

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestSizes(t *testing.T) {
	for text, want := range map[string]Size{
		"0": 0, "1": 1, "1536": 1536, "64MiB": 64 << 20, "1.5 GiB": 3 << 29, "500MB": 500_000_000, "2k": 2000,
	} {
		for way, src := range map[string]Sources{
			"file":        {File: fileWith(t, "agent.segment_bytes", text)},
			"environment": {Environ: []string{"NARADPLANE_AGENT_SEGMENT_BYTES=" + text}},
		} {
			c, err := Load(src)
			if err != nil || c.Agent.SegmentBytes != want {
				t.Errorf("%q by %s: %d, %v; want %d", text, way, c.Agent.SegmentBytes, err, want)
			}
		}
		var again Size
		if err := again.Set(want.String()); err != nil || again != want {
			t.Errorf("%d is written as %s and read as %d: %v", want, want, again, err)
		}
	}
	for want, n := range map[string]Size{
		"0": 0, "1023": 1023, "1KiB": 1 << 10, "1025KiB": 1<<20 + 1<<10, "3TiB": 3 << 40,
	} {
		if d := cmp.Diff(want, n.String()); d != "" {
			t.Error(d)
		}
	}
}

func TestBadSizesAreNamed(t *testing.T) {
	for _, text := range []string{"", "-1", "x", "1QiB", "20EB"} {
		_, err := Load(Sources{Environ: []string{"NARADPLANE_AGENT_MIN_DISK_FREE=" + text}})
		if err == nil || !strings.Contains(err.Error(), "agent.min_disk_free") ||
			!strings.Contains(err.Error(), "such as 64MiB") {
			t.Errorf("%q: %v", text, err)
		}
	}
	_, err := Load(Sources{File: fileWith(t, "agent.min_disk_free", -1)})
	wants(t, "a negative number", err, "min_disk_free")
}
