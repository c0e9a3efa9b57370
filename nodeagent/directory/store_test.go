package directory

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/rig/eventually"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

var part = cluster.PartitionID{Topic: 7, Index: 3}

const topicID = store.Identity(7)

// TestMain extends the time limits that a busy machine could exceed between two statements of a test.
func TestMain(m *testing.M) {
	searchTime = time.Hour // a test expects one Look to notice an exit
	pollCoverage *= 8      // stays below the minute by which restoreInPlace backdates a poll
	m.Run()
}

// changeRecord updates the record of part.
func changeRecord(s *Store, change func(*record)) error {
	ps := s.locked(part)
	defer ps.opMu.Unlock()
	return ps.update(change)
}

// notes is a driver that appends lines to a file for each partition.
type notes struct {
	mu      sync.Mutex
	started int
	calls   []string
	file    map[string]*os.File // of open partitions, by directory
	err     error
	lost    error // returned by Open after it has succeeded, like a lost response
	refuses bool  // Check rejects every copy
	stuck   bool  // Freeze and Close leave the file open
	takes   time.Duration
}

func newNotes() *notes { return &notes{file: map[string]*os.File{}} }

func (n *notes) call(what string) error {
	n.calls = append(n.calls, what)
	return n.err
}

func (n *notes) Describe(context.Context) (driver.Description, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return driver.Description{Version: "1", Needs: []string{"x"}, Started: fmt.Sprint(n.started)}, n.err
}

func (n *notes) Open(_ context.Context, p driver.Partition, fresh bool) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if err := n.call(fmt.Sprintf("open %s %t", p.Name, fresh)); err != nil || n.file[p.Directory] != nil {
		return err
	}
	flags := os.O_RDWR | os.O_APPEND
	if fresh {
		flags |= os.O_CREATE
		if err := os.MkdirAll(filepath.Join(p.Directory, "sub", "empty"), 0o750); err != nil {
			return err
		}
	}
	f, err := os.OpenFile(filepath.Join(p.Directory, "sub", "notes"), flags, 0o640)
	if err == nil {
		n.file[p.Directory] = f
	}
	return errors.Join(err, n.lost)
}

func (n *notes) end(what string, p driver.Partition) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if err := n.call(what + " " + p.Name); err != nil || n.stuck {
		return err
	}
	if f := n.file[p.Directory]; f != nil {
		delete(n.file, p.Directory)
		return f.Close()
	}
	return nil
}

func (n *notes) Freeze(ctx context.Context, p driver.Partition) (uint64, error) {
	select {
	case <-time.After(n.takes):
	case <-ctx.Done():
		return 0, ctx.Err()
	}
	text, _ := os.ReadFile(filepath.Join(p.Directory, "sub", "notes"))
	return uint64(bytes.Count(text, []byte("\n"))), n.end("freeze", p)
}

func (n *notes) Close(_ context.Context, p driver.Partition) error { return n.end("close", p) }

func (n *notes) Check(_ context.Context, p driver.Partition) (uint64, error) {
	if n.refuses {
		return 0, errors.New("it is damaged")
	}
	text, err := os.ReadFile(filepath.Join(p.Directory, "sub", "notes"))
	return uint64(bytes.Count(text, []byte("\n"))), err
}

func (n *notes) Files(context.Context, driver.Partition, time.Duration) (driver.Files, error) {
	return driver.Files{Omitted: []string{"*.tmp"}}, nil
}

func (n *notes) write(t *testing.T, s *Store, line string) {
	t.Helper()
	n.mu.Lock()
	defer n.mu.Unlock()
	f := n.file[filepath.Join(s.root.activeDir(part), dataName)]
	if f == nil {
		t.Fatal("a client finds the partition closed")
	}
	if _, err := f.WriteString(line + "\n"); err != nil {
		t.Fatal(err)
	}
}

func (n *notes) serves(s *Store) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.file[filepath.Join(s.root.activeDir(part), dataName)] != nil
}

func tenantName(p cluster.PartitionID) (string, bool) { return fmt.Sprint("tenants/", p.Index), true }

// open returns a store without background monitoring, which would race with the test's own steps. That includes the
// monitoring of an earlier store on the same directory, when a test simulates a crash.
func open(t *testing.T, dir string, d driver.Driver) *Store {
	t.Helper()
	s, err := Open(Options{Dir: dir, Driver: d, Unwatched: true, Name: tenantName})
	must.OK(t, err)
	t.Cleanup(func() { must.OK(t, s.Shutdown()) })
	return s
}

// shell runs a script in dir. It must not overlap with other tests: until it calls exec, a child process holds the
// files that their services have open, so their freezes would fail.
func shell(t *testing.T, dir, script string) {
	t.Helper()
	t.Setenv("LC_ALL", "C") // panics in a parallel test
	cmd := exec.Command("sh", "-ec", script)
	cmd.Dir = dir
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
}

func served(t *testing.T) (*Store, *notes) {
	t.Helper()
	n := newNotes()
	s := open(t, t.TempDir(), n)
	must.OK(t, s.Create(part, topicID))
	must.OK(t, s.Open(part, 1))
	return s, n
}

// pull copies a manifest as a move's destination does: it patches the blocks that differ and appends what is missing.
func pull(t *testing.T, from *Store, st store.Staging, m store.Manifest) {
	t.Helper()
	for _, f := range m.Files {
		r, err := from.OpenFile(part, f.Name)
		must.OK(t, err)
		text := make([]byte, f.Size)
		if _, err := r.ReadAt(text, 0); err != nil && !errors.Is(err, io.EOF) {
			t.Fatal(err)
		}
		must.OK(t, r.Close())
		if have, _ := st.File(f.Name); have.Size > f.Size {
			must.OK(t, st.Truncate(f.Name, int64(f.Size)))
		}
		have, _ := st.File(f.Name)
		for i, digest := range have.Blocks {
			if i < len(f.Blocks) && digest != f.Blocks[i] {
				at := i * store.BlockSize
				block := text[at:min(at+store.BlockSize, int(have.Size))]
				half := len(block) / 2
				must.OK(t, st.(*staging).Patch(f.Name, int64(at), block[:half]))
				must.OK(t, st.(*staging).Patch(f.Name, int64(at+half), block[half:]))
			}
		}
		must.OK(t, st.Write(f.Name, int64(have.Size), text[have.Size:]))
	}
}

func token(h cluster.Handoff) store.FreezeToken { return store.FreezeToken{MoveID: 9, Handoff: h} }

func TestAPartitionMoves(t *testing.T) {
	ctx := context.Background()
	src, a := served(t)
	a.write(t, src, "one")
	a.write(t, src, strings.Repeat("x", 3<<20))
	must.OK(t, os.Symlink("notes", filepath.Join(src.root.activeDir(part), dataName, "sub", "link")))
	must.OK(t, os.WriteFile(filepath.Join(src.root.activeDir(part), dataName, "a.tmp"), []byte("x"), 0o600))
	must.OK(t, os.WriteFile(filepath.Join(src.root.activeDir(part), dataName, "empty"), nil, 0o600))
	b := newNotes()
	dst := open(t, t.TempDir(), b)

	m, err := src.Manifest(part, nil)
	must.OK(t, err)
	st, err := dst.Stage(ctx, part, 9)
	must.OK(t, err)
	pull(t, src, st, m)
	a.write(t, src, "two")
	page, err := os.OpenFile(filepath.Join(src.root.activeDir(part), dataName, "sub", "notes"), os.O_WRONLY, 0)
	must.OK(t, err)
	_, err = page.WriteAt([]byte("y"), 1<<20+7)
	must.OK(t, errors.Join(err, page.Close()))
	if _, err := dst.Stage(ctx, part, 9); err == nil {
		t.Error("one staging was given out twice")
	}

	must.OK(t, changeRecord(src, func(r *record) { r.Opening = time.Minute }))
	if m, err = src.Manifest(part, nil); err != nil || m.Pause < 2*time.Minute || m.Pause > 3*time.Minute {
		t.Errorf("a freeze of what took a minute to open is expected to last %s, %v", m.Pause, err)
	}
	if short, long := (record{}).pause(0, 0), (record{}).pause(0, 1<<30); short > 2*time.Second ||
		long < short+5*time.Second {
		t.Errorf("a freeze is expected to last %s, and %s if a GiB has to be compared", short, long)
	}
	must.OK(t, src.Freeze(ctx, part, token(1)))
	if a.serves(src) {
		t.Error("it serves during the freeze")
	}
	if m, err = src.Manifest(part, nil); err != nil || m.LEO != 3 {
		t.Fatalf("manifest %+v, %v", m, err)
	}
	pull(t, src, st, m)
	_, err = st.Finalize(ctx, m)
	must.OK(t, err)
	if p := st.(store.Opening).Patience(); p < 4*time.Minute {
		t.Errorf("a copy whose source took a minute to open has %s for it", p)
	}
	must.OK(t, st.Install(store.Pending{MoveID: 9, Handoff: 1}))
	if err := dst.Open(part, 2); cluster.ReasonOf(err) != cluster.ReasonBlocked {
		t.Errorf("a copy that waits for its flip was opened: %v", err)
	}
	must.OK(t, dst.ConfirmFlip(part, 9))
	must.OK(t, dst.Open(part, 2))
	b.write(t, dst, "three")
	must.OK(t, src.Close(part))

	text, err := os.ReadFile(filepath.Join(dst.root.activeDir(part), dataName, "sub", "link"))
	if want := "one\n" + strings.Repeat("x", 1<<20+3) + "y" + strings.Repeat("x",
		2<<20-4) + "\ntwo\nthree\n"; err != nil || string(text) != want {
		t.Errorf("%d bytes arrived, want %d, %v", len(text), len(want), err)
	}
	var names []string
	must.OK(t, filepath.WalkDir(filepath.Join(dst.root.activeDir(part),
		dataName), func(path string, d os.DirEntry, err error) error {
		info, ierr := d.Info()
		names = append(names, strings.TrimPrefix(path, dst.root.activeDir(part))+" "+info.Mode().Perm().String())
		return errors.Join(err, ierr)
	}))
	if diff := cmp.Diff([]string{"/data -rwxr-x---", "/data/empty -rw-------", "/data/sub -rwxr-x---",
		"/data/sub/empty -rwxr-x---", "/data/sub/link -rwxrwxrwx", "/data/sub/notes -rw-r-----"}, names); diff != "" {
		t.Errorf("the copy (-want +got):\n%s", diff)
	}
	// The old copy must be fenced, so that no service can be started on it by mistake.
	if info, err := os.Stat(filepath.Join(src.root.activeDir(part), dataName)); err != nil || !info.Mode().IsRegular() {
		t.Errorf("the old copy is still where a service would find it: %v, %v", info, err)
	}
}

// Only the matching Thaw ends a freeze; a restart, an Open or the Thaw of another handoff does not.
func TestI6AFreezeEndsByThawAlone(t *testing.T) {
	ctx := context.Background()
	s, n := served(t)
	n.write(t, s, "one")
	must.OK(t, s.Freeze(ctx, part, token(1)))
	must.OK(t, s.Freeze(ctx, part, token(2)))
	if err := s.Freeze(ctx, part, token(1)); cluster.ReasonOf(err) != cluster.ReasonHandoffRevoked {
		t.Errorf("an earlier handoff froze: %v", err)
	}
	must.OK(t, s.Open(part, 2))
	must.OK(t, s.Thaw(part, token(1)))
	if n.serves(s) || s.Frozen(part) == nil {
		t.Fatal("it serves during the freeze")
	}
	s = open(t, s.opts.Dir, n)
	fence := token(cluster.FenceHandoff)
	must.OK(t, s.OpenFrozen(part, 2, fence))
	if n.serves(s) {
		t.Fatal("it serves after a restart during the freeze")
	}
	must.OK(t, s.Thaw(part, fence))
	n.write(t, s, "two")
}

// The Thaw of a cancelled move arrives after the next move has taken the partition away. It must not reopen the copy.
func TestI1ALateThawOpensNothingThatWasClosed(t *testing.T) {
	ctx := context.Background()
	s, n := served(t)
	must.OK(t, s.Freeze(ctx, part, token(1)))
	must.OK(t, s.Freeze(ctx, part, store.FreezeToken{MoveID: 12, Handoff: 1}))
	must.OK(t, s.Close(part))
	must.OK(t, s.Thaw(part, token(1)))
	if c, _ := s.Copies(); n.serves(s) || c[0].Open {
		t.Errorf("it serves what another node owns: %+v", c)
	}
	must.OK(t, s.Open(part, 2)) // the partition has moved back
	n.write(t, s, "one")
}

// After a Thaw with an unknown outcome the service may be running, so the next freeze must call the driver again.
func TestI6AFreezeAfterAnUnansweredThaw(t *testing.T) {
	ctx := context.Background()
	s, n := served(t)
	must.OK(t, s.Freeze(ctx, part, token(1)))
	n.lost = errors.New("the answer is lost")
	if err := s.Thaw(part, token(1)); !errors.Is(err, n.lost) {
		t.Fatalf("got %v", err)
	}
	n.write(t, s, "one")
	must.OK(t, s.Freeze(ctx, part, store.FreezeToken{MoveID: 12, Handoff: 1}))
	if n.serves(s) {
		t.Error("it serves during the freeze")
	}
	if m, err := s.Manifest(part, nil); err != nil || m.LEO != 1 {
		t.Errorf("manifest %+v, %v", m, err)
	}
}

// An agent restart during a move does not stop a service that was not frozen yet.
func TestI7ARestartLeavesServicesAlone(t *testing.T) {
	s, n := served(t)
	fence := token(cluster.FenceHandoff)
	must.OK(t, s.Freeze(context.Background(), part, fence))
	n.write(t, s, "one")
	must.OK(t, s.Shutdown())
	n.write(t, s, "two")
	s = open(t, s.opts.Dir, n)
	must.OK(t, s.OpenFrozen(part, 2, fence))
	must.OK(t, s.Thaw(part, fence))
	n.write(t, s, "three")
	for _, c := range n.calls {
		if !strings.HasPrefix(c, "open") {
			t.Errorf("the driver was asked to %s", c)
		}
	}
}

// A freeze fails if the driver reports success while a file is still open for writing.
func TestFreezeFailsWhileAFileIsOpen(t *testing.T) {
	s, n := served(t)
	n.stuck = true
	if err := s.Freeze(context.Background(), part, token(1)); err == nil ||
		!strings.Contains(err.Error(), "sub/notes open for writing") {
		t.Fatalf("got %v", err)
	}
	if _, err := os.Stat(filepath.Join(s.root.activeDir(part), dataName, "sub")); err != nil {
		t.Errorf("its files were taken away: %v", err)
	}
	must.OK(t, s.Thaw(part, token(1)))
	n.write(t, s, "one")
}

// A freeze outlasts the caller's deadline, which is meant for logs, but still ends when the caller cancels.
func TestFreezeOutlastsTheCallersDeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, n := served(t)
		n.takes = 300 * time.Millisecond
		ctx, cancel := context.WithTimeout(context.Background(), 50*time.Millisecond)
		defer cancel()
		must.OK(t, s.Freeze(ctx, part, token(1)))
		must.OK(t, s.Thaw(part, token(1)))
		n.takes = time.Minute
		ctx, cancel = context.WithCancel(context.Background())
		time.AfterFunc(50*time.Millisecond, cancel)
		if err := s.Freeze(ctx, part, token(2)); !errors.Is(err, context.Canceled) {
			t.Errorf("got %v", err)
		}
	})
}

func TestOnlyANewPartitionMayBeEmpty(t *testing.T) {
	s, n := served(t)
	must.OK(t, s.Close(part))
	must.OK(t, os.RemoveAll(filepath.Join(s.root.activeDir(part), awayName)))
	if err := s.Open(part, 2); err == nil {
		t.Error("a lost directory was opened")
	}
	if diff := cmp.Diff([]string{"open tenants/3 true", "close tenants/3", "open tenants/3 false"},
		n.calls); diff != "" {
		t.Errorf("calls (-want +got):\n%s", diff)
	}
}

// Install fails if the driver rejects the copy, and the next attempt can reuse the staged bytes.
func TestI5ACopyThatDoesNotOpenIsNotInstalled(t *testing.T) {
	ctx := context.Background()
	src, a := served(t)
	a.write(t, src, "one")
	must.OK(t, src.Freeze(ctx, part, token(1)))
	m, err := src.Manifest(part, nil)
	must.OK(t, err)
	b := newNotes()
	b.refuses = true
	dst := open(t, t.TempDir(), b)
	st, err := dst.Stage(ctx, part, 9)
	must.OK(t, err)
	pull(t, src, st, m)
	must.OK(t, st.Truncate(encodeName("sub/notes"), 1))
	if _, err := st.Finalize(ctx, m); cluster.ReasonOf(err) != cluster.ReasonCorrupt {
		t.Fatalf("a cut copy was final: %v", err)
	}
	pull(t, src, st, m)
	_, err = st.Finalize(ctx, m)
	must.OK(t, err)
	if err := st.Install(store.Pending{MoveID: 9, Handoff: 1}); err == nil ||
		!strings.Contains(err.Error(), "it is damaged") {
		t.Fatalf("got %v", err)
	}
	must.OK(t, dst.Rollback(part, 9))
	must.OK(t, dst.Rollback(part, 9))
	b.refuses = false
	st, err = dst.Stage(ctx, part, 9)
	must.OK(t, err)
	_, err = st.Finalize(ctx, m)
	must.OK(t, err)
	must.OK(t, st.Install(store.Pending{MoveID: 9, Handoff: 2}))
}

func TestExternalSymlinkBlocksTheMove(t *testing.T) {
	s, _ := served(t)
	must.OK(t, os.Symlink("/etc", filepath.Join(s.root.activeDir(part), dataName, "settings")))
	if _, err := s.Manifest(part, nil); cluster.ReasonOf(err) != cluster.ReasonBlocked ||
		!strings.Contains(err.Error(), "settings is a link to /etc") {
		t.Errorf("got %v", err)
	}
}

func TestNamesCannotLeaveTheDirectory(t *testing.T) {
	for _, path := range []string{"a", "base/1/1259", "a b%/ü", "..a"} {
		if got, err := decodeName(encodeName(path)); err != nil || got != path ||
			strings.Contains(encodeName(path), "/") {
			t.Errorf("%s became %s, %v", path, got, err)
		}
	}
	for _, name := range []string{"", "=", "=..", "=..%2Fa", "=%2Fetc", "=a%2F..%2F..%2Fb", "=a%2F%2Fb", "a", "=%zz",
		"=.", "=a/b"} {
		if got, err := decodeName(name); err == nil {
			t.Errorf("%q was taken for %q", name, got)
		}
	}
}

// A change must be detected even if it keeps the file's size and falls within the resolution of its timestamps.
func TestChangesWithinOneTimestampAreDetected(t *testing.T) {
	ctx := context.Background()
	s, _ := served(t)
	path := filepath.Join(s.root.activeDir(part), dataName, "page")
	var last []uint64
	for i := range 20 {
		f, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY, 0o600)
		must.OK(t, err)
		_, err = f.WriteAt([]byte{byte(i)}, 0)
		must.OK(t, errors.Join(err, f.Close()))
		must.OK(t, s.Freeze(ctx, part, token(cluster.Handoff(i+1))))
		m, err := s.Manifest(part, nil)
		must.OK(t, err)
		for _, f := range m.Files {
			if f.Name == encodeName("page") {
				if cmp.Equal(f.Blocks, last) {
					t.Fatalf("change %d was not seen", i)
				}
				last = f.Blocks
			}
		}
		must.OK(t, s.Thaw(part, token(cluster.Handoff(i+1))))
	}
}

// A recreated topic's partition cannot open until the deleted one is closed, because the driver knows both by the same
// name.
func TestRecreatedTopicWaitsForTheOldOne(t *testing.T) {
	s, n := served(t)
	n.write(t, s, "old")
	again := cluster.PartitionID{Topic: 8, Index: part.Index}
	for range 2 {
		must.OK(t, s.Create(again, 8))
		if err := s.Open(again, 1); cluster.ReasonOf(err) != cluster.ReasonBlocked {
			t.Fatalf("opened beside the old one: %v", err)
		}
		must.OK(t, s.Shutdown())
		s = open(t, s.opts.Dir, n)
	}
	must.OK(t, s.Quarantine(part, topicID))
	must.OK(t, s.Open(again, 1))
	must.OK(t, s.Delete(part, store.Quarantined, topicID))
	if n.file[filepath.Join(s.root.activeDir(again), dataName)] == nil {
		t.Error("the new partition was closed with the old one")
	}
}

// After a driver restart, its open partitions are reported as ended and can be reopened.
func TestADriverThatWasRestartedOpensAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newNotes()
		s := must.Get(Open(Options{Dir: t.TempDir(), Driver: n, Name: tenantName}))
		defer s.Shutdown()
		must.OK(t, errors.Join(s.Create(part, topicID), s.Open(part, 1)))
		eventually.Holds(t, "the driver is known", func() bool { _, ok := s.Fits(); return ok })
		if fits, _ := s.Fits(); fits != "1, x" {
			t.Errorf("fits %q", fits)
		}
		n.mu.Lock()
		n.started++
		clear(n.file)
		n.mu.Unlock()
		eventually.Holds(t, "the partition counts as not served", func() bool { c, _ := s.Copies(); return c[0].Ended })
		must.OK(t, s.Open(part, 1))
		if c, _ := s.Copies(); !n.serves(s) || c[0].Ended {
			t.Errorf("it is not served again: %+v", c)
		}
	})
}
