package destroy

import (
	"bytes"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sys/unix"

	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/test/rig/need"
)

var because = Scratch("a test's file")

// large needs several steps of Sweep.
var large = bytes.Repeat([]byte("0123456789abcdef"), 3*sweepStep/16)

func write(t *testing.T, path string, data []byte) string {
	t.Helper()
	must.OK(t, os.MkdirAll(filepath.Dir(path), 0o700))
	must.OK(t, os.WriteFile(path, data, 0o600))
	return path
}

func intact(t *testing.T, path string, want []byte) {
	t.Helper()
	if got, err := os.ReadFile(path); err != nil || !bytes.Equal(got, want) {
		t.Errorf("%s has %d bytes, want the %d that it had: %v", path, len(got), len(want), err)
	}
}

func mount(t *testing.T, source, target, kind string, flags uintptr) {
	t.Helper()
	need.Available(t, "a mount", unix.Mount(source, target, kind, flags, ""))
	t.Cleanup(func() { must.OK(t, unix.Unmount(target, unix.MNT_DETACH)) })
}

func entries(t *testing.T, root string) (paths []string) {
	t.Helper()
	must.OK(t, fs.WalkDir(os.DirFS(root), ".", func(path string, _ fs.DirEntry, err error) error {
		paths = append(paths, path)
		return err
	}))
	return paths[1:]
}

// eachRemoval runs a test with each way to delete dir/copy.
func eachRemoval(t *testing.T, test func(t *testing.T, dir string, remove func() error)) {
	for name, remove := range map[string]func(t *testing.T, dir string) error{
		"RemoveAll": func(_ *testing.T, dir string) error { return RemoveAll(dir+"/copy/", because) },
		"vfs":       func(_ *testing.T, dir string) error { return On(vfs.Default).RemoveAll(dir+"/copy", because) },
		"Sweep":     func(t *testing.T, dir string) error { return Sweep(t.Context(), dir, because, nil) },
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			test(t, dir, func() error { return remove(t, dir) })
		})
	}
}

func TestNothingIsDestroyedWithoutEvidence(t *testing.T) {
	dir := t.TempDir()
	path := write(t, dir+"/file", []byte("data"))
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	must.OK(t, err)
	defer f.Close()
	disk := On(vfs.Default)
	for _, why := range []Evidence{{}, Operator(""), Scratch("")} {
		_, createErr := Create(path, 0o600, why)
		_, vfsCreateErr := disk.Create(path, why)
		for i, err := range []error{
			createErr, Remove(path, why), RemoveAll(path, why), Trash(path, dir+"/trash", why), Truncate(f, 0, why),
			Sweep(t.Context(), dir, why, nil), vfsCreateErr, disk.Remove(path, why), disk.RemoveAll(path, why),
			disk.Trash(path, dir+"/trash", why), disk.Truncate(path, 0, why),
			On(vfs.NewMem()).RemoveAll(path, why), On(vfs.NewMem()).Trash(path, "trash", why),
		} {
			if !errors.Is(err, ErrNoEvidence) {
				t.Errorf("call %d with %q: %v", i, why, err)
			}
		}
	}
	intact(t, path, []byte("data"))
}

func TestRemovalStopsAtMounts(t *testing.T) {
	eachRemoval(t, func(t *testing.T, dir string, remove func() error) {
		outside := t.TempDir()
		write(t, outside+"/shared/file", large)
		write(t, outside+"/single", large)
		write(t, dir+"/copy/a/own", large)
		write(t, dir+"/copy/z/own", nil)
		must.OK(t, errors.Join(os.MkdirAll(dir+"/copy/b/bind", 0o700), os.Mkdir(dir+"/copy/disk", 0o700)))
		mount(t, outside+"/shared", dir+"/copy/b/bind", "", unix.MS_BIND)
		mount(t, outside+"/single", write(t, dir+"/copy/file", nil), "", unix.MS_BIND)
		mount(t, "tmpfs", dir+"/copy/disk", "tmpfs", 0)
		write(t, dir+"/copy/disk/backup", []byte("night"))

		if _, ok := errors.AsType[*MountError](Trash(dir+"/copy", dir+"/trash", because)); !ok {
			t.Error("a directory with mounts went into the trash")
		}
		if _, ok := errors.AsType[*MountError](remove()); !ok {
			t.Error("no mount was reported")
		}
		if _, ok := errors.AsType[*MountError](RemoveAll(dir+"/copy/b/bind", because)); !ok {
			t.Error("the mount point itself was not reported")
		}
		intact(t, outside+"/shared/file", large)
		intact(t, outside+"/single", large)
		intact(t, dir+"/copy/disk/backup", []byte("night"))
		want := []string{"b", "b/bind", "b/bind/file", "disk", "disk/backup", "file"}
		if got := entries(t, dir+"/copy"); !slices.Equal(got, want) {
			t.Errorf("left %q, want %q", got, want)
		}
	})
}

func TestRemovalLeavesOtherNamesAlone(t *testing.T) {
	eachRemoval(t, func(t *testing.T, dir string, remove func() error) {
		outside := t.TempDir()
		must.OK(t, os.Link(write(t, dir+"/copy/segment", large), outside+"/backup"))
		must.OK(t, os.Symlink(write(t, outside+"/target", large), dir+"/copy/to-file"))
		must.OK(t, os.Symlink(outside, dir+"/copy/to-directory"))
		must.OK(t, unix.Mkfifo(dir+"/copy/pipe", 0o600))
		must.OK(t, remove())
		must.OK(t, os.Symlink(outside, dir+"/copy"))
		must.OK(t, remove())
		must.OK(t, remove())
		intact(t, outside+"/backup", large)
		intact(t, outside+"/target", large)
		if left := entries(t, dir); len(left) > 0 {
			t.Errorf("left %q", left)
		}
	})
}

func TestRemovalReachesBeyondPathMax(t *testing.T) {
	eachRemoval(t, func(t *testing.T, dir string, remove func() error) {
		root, err := os.OpenRoot(dir)
		must.OK(t, err)
		defer root.Close()
		must.OK(t, root.MkdirAll("copy"+strings.Repeat("/"+strings.Repeat("d", 200), 30), 0o700))
		must.OK(t, remove())
		if left := entries(t, dir); len(left) > 0 {
			t.Errorf("left %q", left)
		}
	})
}

func TestRemoveAllRefusesAnEmptyPath(t *testing.T) {
	t.Chdir(t.TempDir())
	write(t, "file", nil)
	for _, path := range []string{"", ".", "missing/.."} {
		if RemoveAll(path, because) == nil {
			t.Errorf("%q was accepted", path)
		}
	}
	intact(t, "file", nil)
}

func TestTruncationLeavesOtherNamesAlone(t *testing.T) {
	data := []byte("0123456789")
	for name, link := range map[string]func(string, string) error{"hard": os.Link, "symbolic": os.Symlink} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			backup := write(t, dir+"/backup", data)
			must.OK(t, errors.Join(link(backup, dir+"/segment"), link(backup, dir+"/notice")))
			must.OK(t, On(vfs.Default).Truncate(dir+"/segment", 4, because))
			f, err := Create(dir+"/notice", 0o600, because)
			must.OK(t, err)
			_, err = f.WriteString("new")
			must.OK(t, errors.Join(err, f.Close()))
			intact(t, dir+"/segment", data[:4])
			intact(t, dir+"/notice", []byte("new"))
			intact(t, backup, data)
		})
	}
	t.Run("open", func(t *testing.T) {
		path := write(t, t.TempDir()+"/file", data)
		f, err := os.OpenFile(path, os.O_RDWR, 0)
		must.OK(t, err)
		defer f.Close()
		must.OK(t, Truncate(f, 8, because))
		must.OK(t, os.Link(path, path+".backup"))
		if err := Truncate(f, 4, because); !errors.Is(err, ErrShared) {
			t.Errorf("truncating a hard-linked file: %v", err)
		}
		intact(t, path+".backup", data[:8])
	})
}
