package buildinfo

import (
	"runtime/debug"
	"testing"
)

func TestDescribe(t *testing.T) {
	const hash, unexpanded = "0123456789abcdef0123456789abcdef01234567", "$Format:%H$\n"
	checkout := []debug.BuildSetting{{Key: "vcs.revision", Value: hash}, {Key: "vcs.modified", Value: "true"}}
	for name, c := range map[string]struct {
		settings                       []debug.BuildSetting
		module, linked, archived, want string
	}{
		"checkout":       {checkout, "(devel)", "", unexpanded, "0123456789ab, changed"},
		"make":           {nil, "(devel)", hash, unexpanded, "0123456789ab"},
		"make, modified": {nil, "(devel)", hash + "-dirty", unexpanded, "0123456789ab, changed"},
		"source archive": {nil, "(devel)", "", hash + "\n", "0123456789ab"},
		"go install":     {nil, "v0.2.0", "", unexpanded, "v0.2.0"},
		"nothing":        {nil, "(devel)", "", unexpanded, "commit unknown"},
	} {
		info := &debug.BuildInfo{Main: debug.Module{Version: c.module}, Settings: c.settings}
		if got := describe(info, c.linked, c.archived); got != c.want {
			t.Errorf("%s: %q, want %q", name, got, c.want)
		}
	}
}
