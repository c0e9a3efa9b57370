//go:build linux

package transfer_test

import (
	"context"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/host/fstree"
	"github.com/naradctl/naradctl-plane/nodeagent/directory"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/test/rig/eventually"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/test/rig/need"
	"github.com/naradctl/naradctl-plane/transfer/move"
)

// plainFiles is a driver without a service: the test itself changes the files.
type plainFiles struct {
	freezes  atomic.Int32
	onFreeze func() // may be nil
	files    atomic.Pointer[driver.Files]
}

func (*plainFiles) Describe(context.Context) (driver.Description, error) {
	return driver.Description{Version: "1"}, nil
}

func (*plainFiles) Open(_ context.Context, p driver.Partition, _ bool) error {
	return os.MkdirAll(p.Directory, 0o700)
}

func (*plainFiles) Close(context.Context, driver.Partition) error           { return nil }
func (*plainFiles) Check(context.Context, driver.Partition) (uint64, error) { return 0, nil }

func (d *plainFiles) Freeze(context.Context, driver.Partition) (uint64, error) {
	d.freezes.Add(1)
	if d.onFreeze != nil {
		d.onFreeze()
	}
	return 0, nil
}

func (d *plainFiles) Files(context.Context, driver.Partition, time.Duration) (driver.Files, error) {
	if files := d.files.Load(); files != nil {
		return *files, nil
	}
	return driver.Files{}, nil
}

// treeRig moves a directory from a to b on the real file system.
type treeRig struct {
	t        *testing.T
	p        *plane
	a, b     *node
	id       cluster.PartitionID
	driver   plainFiles
	requests atomic.Int32
	// onRequest runs before the source handles a request.
	onRequest atomic.Pointer[func(path string)]
	// intercept, if set, handles a request in place of the source.
	intercept atomic.Pointer[func(w http.ResponseWriter, req *http.Request, next http.Handler)]
}

func newTreeRig(t *testing.T) *treeRig {
	need.Programs(t, "rsync", "setfacl")
	r := &treeRig{t: t}
	r.p, r.a, r.b = hosts(t)
	for _, n := range []*node{r.a, r.b} {
		dir := t.TempDir()
		if n == r.b {
			// The copy must not inherit this.
			must.OK(t, exec.Command("setfacl", "-dm", "u:daemon:rwx", dir).Run())
		}
		n.openDirectories = func() (*directory.Store, error) {
			name := func(cluster.PartitionID) (string, bool) { return "files/0", true }
			return directory.Open(directory.Options{Dir: dir, Driver: &r.driver, Name: name})
		}
		t.Cleanup(n.kill)
	}
	r.a.wrap = func(next http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
			r.requests.Add(1)
			if hook := r.onRequest.Load(); hook != nil {
				(*hook)(req.URL.Path)
			}
			if handle := r.intercept.Load(); handle != nil {
				(*handle)(w, req, next)
				return
			}
			next.ServeHTTP(w, req)
		})
	}
	r.id = partition(r.a, r.b)
	r.a.keepCopies()
	must.OK(t, os.WriteFile(filepath.Join(r.dir(r.a), "keep"), []byte("x"), 0o600))
	return r
}

func (r *treeRig) dir(n *node) string { return n.directories.Where(n.copies()[0]) }

func (r *treeRig) move() cluster.MoveID {
	m := r.p.setTarget(r.id, "b")
	defer func() {
		if r.t.Failed() {
			r.t.Logf("progress: %+v", progressOf(r.b, r.id))
		}
	}()
	eventually.Holds(r.t, "moved", func() bool { return r.p.settled(r.id, "b") && r.a.closed() })
	return m
}

// compare runs rsync in both directions, because it does not report extra hard links in its destination.
func (r *treeRig) compare() {
	eventually.Holds(r.t, "the old copy is fenced", func() bool { return filepath.Base(r.dir(r.a)) == "away" })
	a, b := r.dir(r.a)+"/", r.dir(r.b)+"/"
	for _, pair := range [][2]string{{a, b}, {b, a}} {
		out, err := exec.Command("rsync", "-aHAXnci", "--delete", "--modify-window=-1", pair[0],
			pair[1]).CombinedOutput()
		if err != nil || len(out) > 0 {
			r.t.Fatalf("the copy differs from the frozen source: %v\n%s", err, out)
		}
	}
}

var awkwardNames = []string{"a", "b", ".c", "sp ace%2F", "new\nline", "\xff\xfe", strings.Repeat("é", 120), "tree"}

// mutate applies random operations to a tree. Those that do not fit their target fail, and are skipped.
func mutate(rng *rand.Rand, root string, operations int) {
	for range operations {
		var all, dirs, solid []string
		_ = filepath.WalkDir(root, func(path string, d fs.DirEntry, _ error) error {
			all = append(all, path)
			if d.IsDir() {
				dirs = append(dirs, path)
			}
			if d.IsDir() || d.Type().IsRegular() {
				solid = append(solid, path)
			}
			return nil
		})
		pick := func(from []string) string { return from[rng.IntN(len(from))] }
		vacant := func() string {
			path := filepath.Join(pick(dirs), pick(awkwardNames))
			_ = os.RemoveAll(path)
			return path
		}
		write := func(path string) error {
			f, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY, 0o644)
			if err != nil {
				return err
			}
			defer f.Close()
			_, err = f.WriteAt(fmt.Append(nil, rng.Uint64()), []int64{0, 5, 200 << 10, 3 << 20}[rng.IntN(4)])
			return err
		}
		ops := []func() error{
			func() error { return write(vacant()) },
			func() error { return write(vacant()) },
			func() error { return write(pick(solid)) },
			func() error { return os.Mkdir(vacant(), 0o755) },
			func() error { return os.MkdirAll(filepath.Join(vacant(), "a"), 0o755) },
			func() error { return os.Truncate(pick(solid), []int64{0, 7, 2 << 20}[rng.IntN(3)]) },
			func() error { return os.Rename(pick(all), vacant()) },
			func() error { return os.Link(pick(all), vacant()) },
			func() error { return os.Symlink(pick(awkwardNames), vacant()) },
			func() error { return unix.Mknod(vacant(), []uint32{unix.S_IFIFO, unix.S_IFSOCK}[rng.IntN(2)]|0o640, 0) },
			func() error { return unix.Chmod(pick(solid), rng.Uint32N(0o10000)|0o700) },
			func() error { return os.Lchown(pick(all), rng.IntN(3), 54321) },
			func() error { return os.Chtimes(pick(solid), time.Time{}, time.Unix(0, rng.Int64N(1e18))) },
			func() error { return unix.Lsetxattr(pick(solid), "user.\xff", make([]byte, rng.IntN(3)), 0) },
			func() error { return unix.Lremovexattr(pick(solid), "user.\xff") },
			func() error {
				return exec.Command("setfacl", "-m", pick([]string{"u:nobody:r", "d:g:54321:rx"}), pick(solid)).Run()
			},
		}
		_ = ops[rng.IntN(len(ops))]()
	}
}

func TestRandomTreesEqualTheirFrozenSource(t *testing.T) {
	for seed := range uint64(12) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			r := newTreeRig(t)
			rng, root := rand.New(rand.NewPCG(seed, 1)), r.dir(r.a)
			mutate(rng, root, 80)
			passes := 0
			r.b.beforeEach(func(step string) error {
				between := step == move.Copying.String() || step == move.Measuring.String()
				if between && passes < 4 || step == move.Preparing.String() && r.driver.freezes.Load() == 0 {
					passes++
					mutate(rng, root, 20)
				}
				return nil
			})
			r.moveDespiteSuspicion()
			r.compare()
			if n := r.driver.freezes.Load(); n != 1 {
				t.Errorf("the source was frozen %d times, want once", n)
			}
		})
	}
}

// moveDespiteSuspicion moves the tree, and follows the advice of a source that suspects a restore. No agent can tell a
// restore from a service that replaces all of its entries and backdates one.
func (r *treeRig) moveDespiteSuspicion() (cancelled int) {
	m := r.p.setTarget(r.id, "b")
	eventually.Holds(r.t, "moved", func() bool {
		if p := progressOf(r.b, r.id); p.MoveID == m && strings.Contains(p.LastError, "cluster move cancel files/0") {
			r.p.cancel(r.id, m)
			m = r.p.setTarget(r.id, "b")
			cancelled++
		}
		return r.p.settled(r.id, "b") && r.a.closed()
	})
	return cancelled
}

func TestI9ASuspectedRestoreCostsOneMoveAndKeepsItsCopy(t *testing.T) {
	r := newTreeRig(t)
	root, restored := r.dir(r.a), false
	r.b.beforeEach(func(step string) error {
		if restored || step != move.Preparing.String() {
			return nil
		}
		restored = true
		return exec.Command("sh", "-ec", `cd "$0"; touch -d "1 hour ago" backup; rm keep`, root).Run()
	})
	if n := r.moveDespiteSuspicion(); n != 1 {
		t.Fatalf("%d moves were cancelled", n)
	}
	r.compare()
	kept := r.b.copies()[1]
	if _, err := os.Stat(filepath.Join(r.b.directories.Where(kept), "keep")); err != nil || kept.Rescued == "" {
		t.Errorf("the first move's copy is %+v: %v", kept, err)
	}
}

func TestSmallFilesShareRequests(t *testing.T) {
	need.Slow(t)
	r := newTreeRig(t)
	root := r.dir(r.a)
	for i := range 2100 {
		must.OK(t, os.WriteFile(filepath.Join(root, fmt.Sprint(i)), fmt.Append(nil, i), 0o600))
	}
	r.move()
	r.compare()
	if n := r.requests.Load(); n > 100 {
		t.Errorf("2100 files took %d requests", n)
	}
}

// The file may be gone because the source has lost its disk, and then the staged bytes are the last ones.
func TestI9AStagedFileOutlastsAFailedRead(t *testing.T) {
	for name, frozen := range map[string]bool{"during the freeze": true, "before it": false} {
		t.Run(name, func(t *testing.T) {
			r := newTreeRig(t)
			source := func() string { return filepath.Join(r.dir(r.a), "keep") }
			must.OK(t, os.WriteFile(filepath.Join(r.dir(r.a), "other"), []byte("x"), 0o600))
			var changed, removed atomic.Bool
			var staged atomic.Pointer[string]
			read := func() string {
				content, _ := os.ReadFile(filepath.Join(r.dir(r.b), "keep"))
				return string(content)
			}
			r.onRequest.Store(new(func(path string) {
				if removed.Load() && staged.Load() == nil { // no later manifest has omitted the file yet
					staged.CompareAndSwap(nil, new(read()))
				} else if changed.Load() && !removed.Load() && strings.HasSuffix(path, "/ReadFiles") {
					removed.Store(os.Remove(source()) == nil)
				}
			}))
			r.b.beforeEach(func(step string) error {
				switch {
				case changed.Load():
				case frozen && step == move.Preparing.String(),
					!frozen && step == move.Measuring.String() && read() == "x":
					changed.Store(true)
					return os.WriteFile(source(), []byte("xy"), 0o600)
				}
				return nil
			})
			r.move()
			r.compare()
			if got := staged.Load(); got == nil {
				t.Error("the source never failed to read the file")
			} else if *got != "x" {
				t.Errorf("after the failed read, the staged file holds %q", *got)
			}
		})
	}
}

func TestHolesAreNotTransferred(t *testing.T) {
	const size = 100 << 30
	r := newTreeRig(t)
	f, err := os.Create(filepath.Join(r.dir(r.a), "sparse"))
	must.OK(t, err)
	_, err = f.WriteAt([]byte("middle"), size/2)
	must.OK(t, err)
	must.OK(t, f.Truncate(size))
	must.OK(t, f.Close())
	if sent := r.p.record(r.move()).Stats.Bytes; sent > 4<<20 {
		t.Errorf("%d bytes were sent", sent)
	}
	f, err = os.Open(filepath.Join(r.dir(r.b), "sparse"))
	must.OK(t, err)
	defer f.Close()
	got := make([]byte, 6)
	_, err = f.ReadAt(got, size/2)
	must.OK(t, err)
	info, err := fstree.Stat(f)
	must.OK(t, err)
	if string(got) != "middle" || info.Size != size || info.Allocated > 1<<20 {
		t.Errorf("the copy holds %q and allocates %d of %d bytes", got, info.Allocated, info.Size)
	}
}

func TestAbsoluteLinkBlocksBeforeTheFreezeAndItsRemedyWorks(t *testing.T) {
	need.Slow(t)
	r := newTreeRig(t)
	root := r.dir(r.a)
	must.OK(t, os.Symlink(filepath.Join(root, "keep"), filepath.Join(root, "it's a link")))
	r.p.setTarget(r.id, "b")
	var remedy string
	eventually.Holds(t, "blocked", func() (found bool) {
		_, remedy, found = strings.Cut(progressOf(r.b, r.id).LastError, "make it relative: ")
		return found
	})
	if r.driver.freezes.Load() != 0 {
		t.Error("the source was frozen")
	}
	must.OK(t, exec.Command("sh", "-c", remedy).Run())
	eventually.Holds(t, "moved", func() bool { return r.p.settled(r.id, "b") && r.a.closed() })
	r.compare()
}

func TestOlderDestinationIsBlockedOnlyIfItWouldLoseSomething(t *testing.T) {
	for loss, script := range map[string]string{
		"hard link": "ln keep other", "ACL": "setfacl -m u:nobody:r keep", "setgid": "chmod g+s sub",
		"named pipe": "mkfifo pipe", "was removed": "rm -r sub", "too long": "touch " + strings.Repeat("é", 100),
	} {
		t.Run(loss, func(t *testing.T) {
			r := newTreeRig(t)
			must.OK(t, os.Mkdir(filepath.Join(r.dir(r.a), "sub"), 0o755))
			r.b.beforeEach(func(string) error { return context.Canceled }) // the test acts as the destination
			ref := &nodev1.MoveRef{TopicId: uint64(r.id.Topic), MoveId: uint64(r.p.setTarget(r.id, "b"))}
			req := &nodev1.BeginRequest{Move: ref, Destination: "b"}
			_, err := r.a.source.Begin(t.Context(), req)
			must.OK(t, err)
			change := exec.Command("sh", "-c", script)
			change.Dir = r.dir(r.a)
			must.OK(t, change.Run())
			_, err = r.a.source.Manifest(t.Context(), &nodev1.ManifestRequest{Move: ref})
			if err == nil || !strings.Contains(err.Error(), loss) || !strings.Contains(err.Error(), "upgrade b") {
				t.Errorf("got %v", err)
			}
			req.FullMetadata = true
			_, err = r.a.source.Begin(t.Context(), req)
			must.OK(t, err)
		})
	}
}
