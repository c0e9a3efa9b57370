package backups

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

var noon = time.Date(2026, 3, 20, 12, 0, 0, 0, time.UTC)

func TestGenerations(t *testing.T) {
	// keptOf receives one backup for each step, and returns the revisions that remain.
	keptOf := func(steps int, next func(i int) File) (revisions []cluster.Revision) {
		var files []File
		for i := range steps {
			files = append(files, next(i))
			gone := obsolete(files)
			files = slices.DeleteFunc(files, func(f File) bool { return slices.Contains(gone, f) })
		}
		for _, f := range files {
			revisions = append(revisions, f.Revision)
		}
		return revisions
	}
	hourly := func(i int) File { return File{noon.Add(time.Duration(i) * time.Hour), "a", cluster.Revision(i), 1} }
	for name, c := range map[string]struct {
		steps int
		next  func(f *File, i int)
		want  []cluster.Revision
	}{
		"the newest and the last of each day": {240, func(*File, int) {},
			[]cluster.Revision{239, 238, 237, 227, 203, 179, 155}},
		"an idle cluster": {10, func(f *File, i int) { f.Revision = cluster.Revision(min(i, 2)) },
			[]cluster.Revision{2, 1, 0}},
		"a rolled-back sender": {10, func(f *File, i int) { f.Revision = cluster.Revision(100 - i) },
			[]cluster.Revision{100, 99, 98}},
		"a restore": {10, func(f *File, i int) { f.Cluster = []cluster.ClusterID{"a", "b"}[min(i/2, 1)] },
			[]cluster.Revision{9, 8, 7, 1}},
		"large files": {10, func(f *File, _ int) { f.Size = MaxBytes }, []cluster.Revision{9, 8}},
	} {
		got := keptOf(c.steps, func(i int) File {
			f := hourly(i)
			c.next(&f, i)
			return f
		})
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: kept %v, want %v", name, got, c.want)
		}
	}
}

func TestOnlyIntactBackupsOfTheClusterAreKept(t *testing.T) {
	m, err := fsm.Open("state", fsm.Options{FS: vfs.NewMem()})
	must.OK(t, err)
	defer m.Close()
	snap, err := m.Snapshot()
	must.OK(t, err)
	defer snap.Close()
	var b bytes.Buffer
	must.OK(t, snap.WriteBackup(&b, fsm.BackupHeader{ClusterID: "own", CreatedAt: noon}))
	whole, d := b.Bytes(), In(t.TempDir())

	must.OK(t, d.Receive("own", 0, []byte(strings.Repeat("abandoned", 100)), false))
	must.OK(t, d.Receive("own", 0, whole[:10], false))
	must.OK(t, d.Receive("own", 10, whole[10:], true))
	for name, receive := range map[string]func() error{
		"truncated":       func() error { return d.Receive("own", 0, whole[:len(whole)-1], true) },
		"another cluster": func() error { return d.Receive("other", 0, whole, true) },
		"a gap":           func() error { return d.Receive("own", 10, whole[10:], false) },
		"too large":       func() error { return d.Receive("own", MaxBytes, whole, false) },
	} {
		if receive() == nil {
			t.Errorf("%s: accepted", name)
		}
	}
	files, _ := filepath.Glob(filepath.Join(d.path, "*"))
	if len(files) != 1 {
		t.Fatalf("files: %v", files)
	}
	if stored, _ := os.ReadFile(files[0]); !bytes.Equal(stored, whole) {
		t.Error("the stored backup differs")
	}
	for _, path := range []string{d.path, files[0]} {
		if info, err := os.Stat(path); err != nil || info.Mode().Perm()&0o077 != 0 {
			t.Errorf("others can read %s: %v", path, err)
		}
	}
}

// A name that parses is the one that pruning deletes.
func FuzzParse(f *testing.F) {
	f.Add(File{CreatedAt: noon, Cluster: "c0ffee", Revision: 7}.Name())
	f.Add("20260320T120000Z-../x-07.snap")
	f.Fuzz(func(t *testing.T, name string) {
		if file, ok := Parse(name); ok && (file.Name() != name || filepath.Base(name) != name) {
			t.Errorf("%q parses as %q", name, file.Name())
		}
	})
}
