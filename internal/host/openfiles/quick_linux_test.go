package openfiles

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"syscall"
	"testing"

	"github.com/naradctl/naradctl-plane/test/rig/eventually"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/test/rig/need"
)

func TestTheQuickCheckFindsOpenAndMappedFiles(t *testing.T) {
	dir, proc := t.TempDir(), t.TempDir()
	for _, name := range []string{"idle", "mapped file", "open"} {
		f := must.Get(os.Create(filepath.Join(dir, name)))
		defer f.Close()
		must.OK(t, f.Truncate(1))
		if name == "mapped file" {
			defer syscall.Munmap(must.Get(syscall.Mmap(int(f.Fd()), 0, 1, syscall.PROT_WRITE, syscall.MAP_SHARED)))
		}
		if name != "open" {
			must.OK(t, f.Close())
		}
	}
	if namesInUse(proc, dir) != nil {
		t.Error("a /proc that hides the first process counts as complete")
	}
	must.OK(t, os.Symlink("/proc/self", filepath.Join(proc, "1")))
	names := namesInUse(proc, dir)
	if names["idle"] || !names["open"] || !names["mapped file"] {
		t.Fatalf("in use: %v", names)
	}
	for _, names := range []map[string]bool{names, nil} {
		uses, err := writers(proc, dir, omitUnused(nil, 0, func() map[string]bool { return names }), leased)
		must.OK(t, err)
		for _, file := range []string{"mapped file", "open"} {
			if !slices.ContainsFunc(uses, func(u Use) bool { return u.File == file }) {
				t.Errorf("%s is missing from %v", file, uses)
			}
		}
	}
}

func TestTheQuickCheckEntersOnlyDirectoriesThatAreInUse(t *testing.T) {
	dir, elsewhere := t.TempDir(), t.TempDir()
	for _, path := range []string{"deep/er", "idle/unvisited", "volumes/database"} {
		must.OK(t, os.MkdirAll(filepath.Join(dir, path), 0o700))
	}
	defer must.Get(os.Create(filepath.Join(dir, "deep/er/open"))).Close()
	need.Available(t, "a mount namespace", exec.Command("unshare", "--mount", "true").Run())
	container := exec.Command("unshare", "--mount", "sh", "-c",
		`mount --bind "$0" "$1" && exec sleep 600 >"$1/mounted"`, filepath.Join(dir, "volumes/database"), elsewhere)
	must.OK(t, container.Start())
	defer func() { _, _ = container.Process.Kill(), container.Wait() }()
	eventually.Holds(t, "the mounted file is open", func() bool {
		_, err := os.Stat(filepath.Join(dir, "volumes/database/mounted"))
		return err == nil
	})
	omit := func(path string, _ bool) bool {
		if path == "idle/unvisited" {
			t.Error("an idle directory was read")
		}
		return false
	}
	uses, err := Writers(dir, omitUnused(omit, 0, func() map[string]bool { return namesInUse("/proc", dir) }))
	must.OK(t, err)
	for _, file := range []string{"deep/er/open", "volumes/database/mounted"} {
		if !slices.ContainsFunc(uses, func(u Use) bool { return u.File == file }) {
			t.Errorf("%s is missing from %v", file, uses)
		}
	}
}
