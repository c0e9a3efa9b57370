package dbhost

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/test/rig/must"
)

const hardenedUnit = `[Unit]
After=network.target
[Service]
Type=notify
ExecStart=/usr/bin/server \
# a comment inside a continued line
  Password=secret
Restart=always
LimitNOFILE=65535
OOMScoreAdjust=-900
CapabilityBoundingSet=
ProtectSystem = strict
PrivateTmp=yes
TasksMax=9
;ProtectHome=yes
[Install]
WantedBy=multi-user.target
`

func TestLostProtection(t *testing.T) {
	s := Server{Partition: "my-shop/0", Directives: []string{"OOMScoreAdjust=-900"}}
	directives := map[string]string{}
	parseDirectives(hardenedUnit, directives)
	parseDirectives("[Service]\nMemoryMax=1G\nPrivateTmp=no\nTasksMax=\nEnvironment=KEY=secret", directives)
	source := Protection{Unit: "db.service", Directives: s.missingDirectives(directives)}
	const all = "[CapabilityBoundingSet Environment MemoryMax ProtectSystem Restart]"
	if got := fmt.Sprint(source.Directives); got != all {
		t.Errorf("got %s, want %s", got, all)
	}

	root := t.TempDir()
	for topic, directive := range map[string]string{
		"": "MemoryMax=2G", "my-shop-": "Environment=KEY=other", "other-": "ProtectSystem=full",
	} {
		dir := filepath.Join(root, unitPrefix+topic+".service.d")
		must.OK(t, os.Mkdir(dir, 0o755))
		must.OK(t, os.WriteFile(dir+"/a.conf", []byte("[Service]\n"+directive), 0o644))
	}
	notes := source.lostWith(readDirectives(s.dropIns(root)), s.DropInDir())
	if len(notes) != 2 || !strings.Contains(notes[0], "db.service: CapabilityBoundingSet, ProtectSystem;") ||
		!strings.Contains(notes[0], "db-my-shop-0-.service.d") || !strings.Contains(notes[1], "after a crash") {
		t.Errorf("the notes are %q", notes)
	}
	if notes := (Protection{}).lostWith(nil, ""); notes != nil {
		t.Errorf("a server without a unit has the notes %q", notes)
	}
}

func FuzzUnitDirectives(f *testing.F) {
	f.Add(hardenedUnit)
	f.Fuzz(func(t *testing.T, text string) {
		directives := map[string]string{}
		parseDirectives(text, directives)
		for name := range directives {
			if name == "" || strings.ContainsAny(name, "= \n") || !strings.Contains(text, "[Service]") {
				t.Errorf("%q is taken for a directive", name)
			}
		}
	})
}

func TestOnlyEnforcedSELinuxWarns(t *testing.T) {
	file := filepath.Join(t.TempDir(), "enforce")
	for _, mode := range []string{"", "0", "1"} {
		if mode != "" {
			must.OK(t, os.WriteFile(file, []byte(mode), 0o644))
		}
		if notes := selinuxNotes(file, "/data"); strings.Contains(fmt.Sprint(notes), "/data") != (mode == "1") {
			t.Errorf("mode %q: %q", mode, notes)
		}
	}
}
