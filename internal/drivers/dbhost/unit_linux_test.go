package dbhost

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/test/rig/need"
)

// configHost returns a host whose only configuration root is a new directory of an unprivileged account. Its tests
// cannot run in parallel.
func configHost(t *testing.T) (h Host, a Account, root string) {
	root, err := os.MkdirTemp("", "config-")
	succeeds(t, err)
	t.Cleanup(func() { _ = os.RemoveAll(root) })
	a, err = Host{}.NewAccount("nobody")
	succeeds(t, err)
	succeeds(t, os.Chown(root, a.uid, a.gid))
	saved := configRoots
	configRoots = []string{root}
	t.Cleanup(func() { configRoots = saved })
	h = Host{StateDir: t.TempDir()}
	succeeds(t, h.SetNote("/data", keptNote, "db.service"))
	return h, a, root
}

func succeeds(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestInstalledConfigurationIsExactAndCanBeUndone(t *testing.T) {
	dir := File{Mode: fs.ModeDir | 0o755}
	for name, before := range map[string]map[string]File{
		"nothing": {},
		"another": {
			"17": dir, "17/main": dir, "17/main/main.conf": {0o600, []byte("old")}, "17/main/conf.d": dir,
			"17/main/conf.d/stale.conf": {0o644, []byte("stale")}, "17/main/log": {0o644, []byte("no link")},
			"17/other.conf": {0o644, []byte("not in the patterns")},
		},
	} {
		t.Run(name, func(t *testing.T) {
			h, a, root := configHost(t)
			under := func(files map[string]File) map[string]File {
				out := map[string]File{}
				for path, f := range files {
					out[filepath.Join(root, path)] = f
				}
				return out
			}
			expect := func(pattern string, want map[string]File) {
				t.Helper()
				if got, err := a.readConfig([]string{pattern}); err != nil || !reflect.DeepEqual(got, want) {
					t.Errorf("got %v, %v\nwant %v", got, err, want)
				}
			}
			succeeds(t, a.writeEntries(under(before)))
			u := &Unit{Name: "db.service", Patterns: []string{root + "/17/main"}, Files: under(map[string]File{
				"17/main": dir, "17/main/conf.d": dir, "17/main/main.conf": {0o644, []byte("standby")},
				"17/main/hba.conf": {0o640, []byte("rules")}, "17/main/log": {fs.ModeSymlink | 0o777, []byte("/log")},
			})}
			succeeds(t, h.InstallConfig("/data", a, u))
			expect(root+"/17/main", u.Files)
			u = u.Edited(func(_ string, text []byte) []byte { return append([]byte("new "), text...) })
			succeeds(t, h.InstallConfig("/data", a, u))
			expect(root+"/17/main", u.Files)
			if owner, err := Owner(root + "/17/main/hba.conf"); err != nil || owner.uid != a.uid {
				t.Errorf("the file belongs to %s: %v", owner.Name, err)
			}
			if !h.HasConfig("/data", root+"/17/main/main.conf") || h.HasConfig("/data", root+"/deleted.conf") {
				t.Error("the configuration must count as present while its main file exists")
			}
			for range 2 {
				succeeds(t, h.RestoreConfig(t.Context(), "/data"))
				expect(root+"/*", under(before))
			}
			if h.ConfigInstalled("/data") {
				t.Error("the configuration still counts as installed")
			}
		})
	}
}

func TestReplacedFilesAreSavedOnce(t *testing.T) {
	h, a, root := configHost(t)
	t.Setenv("PATH", "") // enabling the unit fails
	main := root + "/main.conf"
	succeeds(t, a.writeEntries(map[string]File{main: {0o644, []byte("own")}}))
	succeeds(t, h.InstallConfig("/data", a,
		&Unit{Name: "db.service", Patterns: []string{main}, Files: map[string]File{main: {0o644, []byte("moved")}}}))
	for _, want := range []int{1, 0} {
		err := h.FinishUnit(t.Context(), "/data")
		if saved, _ := filepath.Glob(h.savedDir() + "/*" + main); err == nil || len(saved) != want {
			t.Errorf("saved %v: %v", saved, err)
		}
		succeeds(t, os.RemoveAll(h.savedDir()))
	}
}

func TestRecordCannotWriteElsewhere(t *testing.T) {
	h, a, root := configHost(t)
	outside := filepath.Join(t.TempDir(), "file")
	file := File{0o644, []byte("x")}
	for name, u := range map[string]*Unit{
		"path":    {Name: "db.service", Files: map[string]File{outside: file}},
		"dots":    {Name: "db.service", Files: map[string]File{root + "/../.." + outside: file}},
		"pattern": {Name: "db.service", Patterns: []string{outside}},
		"unit":    {Name: "other.service", Files: map[string]File{root + "/file": file}},
	} {
		if err := h.InstallConfig("/data", a, u); err == nil || Exists(outside) || Exists(root+"/file") {
			t.Errorf("%s: got %v", name, err)
		}
	}
}

func TestConfigurationThatCannotMove(t *testing.T) {
	_, a, root := configHost(t)
	main, link := root+"/main.conf", root+"/link.conf"
	succeeds(t, a.writeEntries(map[string]File{
		main: {0o644, []byte("x")}, link: {fs.ModeSymlink, []byte(main)},
		root + "/large": {0o644, make([]byte, maxConfigBytes+1)},
	}))
	for problem, needed := range map[string]string{"": main, link: link, "/elsewhere.conf": "/elsewhere.conf"} {
		got := a.RecordUnit("db.service", "", []string{root + "/*.conf"}, []string{needed}).Problem
		if (got == "") != (problem == "") || !strings.Contains(got, problem) {
			t.Errorf("%s: the problem is %q", needed, got)
		}
	}
	if got := a.RecordUnit("db.service", "", []string{root + "/*"}, nil).Problem; !strings.Contains(got, "1 MiB") {
		t.Errorf("the problem is %q", got)
	}
}

func TestAKeyOfRootArrivesPrivate(t *testing.T) {
	_, a, root := configHost(t)
	for name, text := range map[string]string{"server.key": "-----BEGIN PRIVATE KEY-----", "hba.conf": "rules"} {
		path := filepath.Join(root, name)
		succeeds(t, errors.Join(os.WriteFile(path, []byte(text), 0), os.Chmod(path, 0o640)))
		need.Available(t, "root", os.Chown(path, 0, a.gid))
	}
	u := a.RecordUnit("db.service", "", []string{root + "/*"}, nil)
	if key, rules := u.Files[root+"/server.key"].Mode, u.Files[root+"/hba.conf"].Mode; key != 0o600 || rules != 0o640 {
		t.Errorf("the modes are %s and %s", key, rules)
	}
	if changes, err := a.configChanges(u); err != nil || len(changes) > 0 {
		t.Errorf("a host with the same files would lose %v: %v", changes, err)
	}
}

func TestRewriteKeepsALinkAndTheModeOfItsTarget(t *testing.T) {
	_, a, root := configHost(t)
	want := map[string]File{
		root + "/main.conf": {fs.ModeSymlink | 0o777, []byte("site.conf")}, root + "/site.conf": {0o640, []byte("old")},
	}
	succeeds(t, errors.Join(a.writeEntries(want), a.RewriteConfig(root+"/main.conf", []byte("new"))))
	want[root+"/site.conf"] = File{0o640, []byte("new")}
	if got, err := a.readConfig([]string{root + "/*"}); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %v, %v", got, err)
	}
}

func TestOnlyACrashIsRestarted(t *testing.T) {
	for text, want := range map[string]bool{
		"ActiveState=inactive Job= Result=success":                                 true,
		"ActiveState=failed Job= Result=exit-code ExecMainCode=1 ExecMainStatus=0": true, // pg_ctl stop
		"ActiveState=failed Job= Result=exit-code ExecMainCode=1 ExecMainStatus=1": false,
		"ActiveState=failed Job= Result=signal ExecMainCode=2 ExecMainStatus=9":    false,
		"ActiveState=failed Job= Result=protocol ExecMainCode=0 ExecMainStatus=0":  false,
		"ActiveState=inactive Job=41 Result=success":                               false, // it waits in the boot
		"ActiveState=activating Job= Result=signal":                                false,
	} {
		if got := parseProperties(strings.ReplaceAll(text, " ", "\n")).stoppedOnPurpose(); got != want {
			t.Errorf("%s: got %v", text, got)
		}
	}
}

func TestDefinitionsAreComparedAsSystemdReadsThem(t *testing.T) {
	const dropIns = "/etc/systemd/system/db.service.d/"
	state := parseProperties("FragmentPath=/usr/lib/systemd/system/db.service\nDropInPaths=" +
		dropIns + "limits.conf " + dropIns + "naradctl-plane-gate.conf /run/systemd/system/service.d/host.conf\n" +
		"EnvironmentFiles=/dev/null (ignore_errors=no)\nEnvironmentFiles=/missing (ignore_errors=yes)")
	want := map[string]string{
		"db.service": "/usr/lib/systemd/system/db.service", "limits.conf": dropIns + "limits.conf",
		"/dev/null": "/dev/null",
	}
	if got := state.definingFiles(); !reflect.DeepEqual(got, want) {
		t.Errorf("got %v", got)
	}
	if digestSettings("# a\n[Service]\n\nUser=a\n") != digestSettings("[Service]\r\n; b\r\nUser=a") ||
		digestSettings("User=a") == digestSettings("User=b") {
		t.Error("a digest must depend on the settings, and on nothing else")
	}
	source := &Definition{Host: "a", Parts: map[string]Part{
		"db.service": {"/lib/systemd/system/db.service", "1"}, "limits.conf": {dropIns + "limits.conf", "2"},
	}}
	own := &Definition{Host: "b", Parts: map[string]Part{
		"db.service": {"/usr/lib/systemd/system/db.service", "3"}, "extra.conf": {dropIns + "extra.conf", "4"},
	}}
	succeeds(t, source.differenceFrom("db.service", source))
	text := own.differenceFrom("db.service", source).Error()
	for _, part := range []string{"choice: ", "/dev/stdin /etc/systemd/system/db.service ",
		"/dev/stdin " + dropIns + "limits.conf", dropIns + "extra.conf.unused", "daemon-reload"} {
		if !strings.Contains(text, part) {
			t.Errorf("%q is missing from: %s", part, text)
		}
	}
}
