package transfer_test

import (
	"errors"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/rig/eventually"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// copiedUntilFreeze starts a move of 40 records from a to b, and holds it just before the freeze until release is
// called. By then b has staged and verified everything that a has synced. onA and onB inject disk faults, and may be
// nil.
func copiedUntilFreeze(
	t *testing.T, onA, onB func(errorfs.Op) error,
) (p *plane, a, b *node, id cluster.PartitionID, want []string, release func()) {
	t.Helper()
	p = newPlane(t)
	a, b = newNode(t, p, "a"), newNode(t, p, "b")
	for n, faults := range map[*node]func(errorfs.Op) error{a: onA, b: onB} {
		if faults != nil {
			n.onDisk(faults)
		}
	}
	a.segment = 8 << 10 // sealed segments and an active one
	a.start()
	b.start()
	id = cluster.PartitionID{Topic: p.createTopic("t", "a")}
	eventually.Holds(t, "open", func() bool { return p.assignment(id).Opened })
	want = fill(t, a, id, "r", 40, 1000)
	copyWithoutFreeze(t, p, b, id)
	return p, a, b, id, want, func() { p.setFault(nil) }
}

// copyWithoutFreeze makes b copy everything that a has. It blocks the grant until the plane's fault is cleared.
func copyWithoutFreeze(t *testing.T, p *plane, b *node, id cluster.PartitionID) cluster.MoveID {
	t.Helper()
	p.cut(func(n cluster.NodeID, method string, after bool) bool {
		return n == "a" && method == "GrantHandoff" && !after
	})
	m := p.setTarget(id, "b")
	staged(t, b, id)
	return m
}

// staged waits until everything is staged and a freeze request has failed.
func staged(t *testing.T, b *node, id cluster.PartitionID) {
	t.Helper()
	eventually.Holds(t, "everything is staged", func() bool {
		m := progressOf(b, id)
		return m.Total > 0 && m.Done == m.Total && m.Attempt > 1
	})
}

// exactly checks that the partition has exactly these values, in this order.
func exactly(t *testing.T, n *node, id cluster.PartitionID, want []string) {
	t.Helper()
	checkHolds(t, n, id, want)
	if got, err := n.read(id); err != nil || !slices.Equal(got, want) {
		t.Errorf("%d records at %s, want %d and no others: %v", len(got), n.id, len(want), err)
	}
}

// segmentsIn lists the log files below a directory, in order.
func segmentsIn(t *testing.T, fs vfs.FS, dir string) (out []string) {
	t.Helper()
	names, err := fs.List(dir)
	must.OK(t, err)
	slices.Sort(names)
	for _, n := range names {
		full := fs.PathJoin(dir, n)
		info, err := fs.Stat(full)
		must.OK(t, err)
		if info.IsDir() {
			out = append(out, segmentsIn(t, fs, full)...)
		} else if path.Ext(n) == ".log" && info.Size() > 0 {
			out = append(out, full)
		}
	}
	return out
}

// change durably rewrites a file with the result of do.
func change(t *testing.T, fs vfs.FS, name string, do func(b []byte) []byte) {
	t.Helper()
	f, err := fs.Open(name)
	must.OK(t, err)
	info, err := f.Stat()
	must.OK(t, err)
	b := make([]byte, info.Size())
	if _, err := f.ReadAt(b, 0); err != nil {
		t.Fatal(err)
	}
	out, err2 := fs.Create(name, vfs.WriteCategoryUnspecified)
	must.OK(t, errors.Join(f.Close(), err2))
	_, err = out.Write(do(b))
	must.OK(t, errors.Join(err, out.Sync(), out.Close()))
}

func records(name string, n int) []store.Record {
	out := make([]store.Record, n)
	for i := range out {
		out[i] = store.Record{Time: 1, Value: []byte(name + itoa(uint64(i)))}
	}
	return out
}

// A bit flips on the destination's disk, in each staged file in turn, sealed or active. The corruption is detected
// before the ownership flips, and the range is fetched again.
func TestBitFlipOnDisk(t *testing.T) {
	for k := 0; ; k++ {
		p, a, b, id, want, release := copiedUntilFreeze(t, nil, nil)
		b.kill()
		files := segmentsIn(t, b.fs, "store")
		if len(files) < 2 {
			t.Fatalf("staged files: %v", files)
		}
		change(t, b.fs, files[k], func(c []byte) []byte { c[len(c)/2] ^= 4; return c })
		release()
		b.start()
		moved(t, p, id, "b")
		exactly(t, b, id, want)
		a.kill()
		b.kill()
		if k == len(files)-1 {
			return
		}
	}
}

// lyingFS silently inverts a bit in the n-th write to a staged log file.
type lyingFS struct {
	vfs.FS
	left atomic.Int64
}

func (l *lyingFS) OpenReadWrite(name string, c vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	f, err := l.FS.OpenReadWrite(name, c, opts...)
	if err == nil && strings.Contains(name, "staging") && path.Ext(name) == ".log" {
		f = &lyingFile{f, l}
	}
	return f, err
}

type lyingFile struct {
	vfs.File
	fs *lyingFS
}

func (f *lyingFile) WriteAt(b []byte, off int64) (int, error) {
	if f.fs.left.Add(-1) == 0 {
		b = slices.Clone(b)
		b[len(b)/2] ^= 4
	}
	return f.File.WriteAt(b, off)
}

// I5: the destination's disk silently corrupts one write. The test tries every write of the copy, including those of
// the tail during the freeze.
func TestSilentWriteCorruption(t *testing.T) {
	for k := int64(1); ; k++ {
		lying := &lyingFS{}
		lying.left.Store(k)
		p, a, b := hosts(t)
		a.segment = 16 << 10
		b.wrapFS = func(fs vfs.FS) vfs.FS { lying.FS = fs; return lying }
		id := partition(a, b)
		want := fill(t, a, id, "r", 40, 1000)
		b.before("preparing", sync.OnceValue(func() error {
			want = append(want, fill(t, a, id, "tail", 10, 500)...)
			return nil
		}))
		p.setTarget(id, "b")
		moved(t, p, id, "b")
		exactly(t, b, id, want)
		a.kill()
		b.kill()
		if lying.left.Load() > 0 {
			if k < 4 {
				t.Fatalf("the copy took %d writes only", k-1)
			}
			return // nothing was damaged
		}
	}
}

// Verification of the staged copy fails, and then the source is declared dead although it still serves. The destination
// reopens the staging directory, completes the copy and promotes it.
func TestUnverifiedCopyOfASourceThatIsOnlyCutOff(t *testing.T) {
	var broken atomic.Bool
	failed := make(chan struct{}, 100)
	fail := func(op errorfs.Op) error {
		if broken.Load() && op.Kind.ReadOrWrite() == errorfs.OpIsWrite && strings.Contains(op.Path, "staging") {
			select {
			case failed <- struct{}{}:
			default:
			}
			return syscall.EIO
		}
		return nil
	}
	for _, restart := range []bool{false, true} {
		p, a, b, id, want, release := copiedUntilFreeze(t, nil, fail)
		inc, _ := a.session()
		b.before("verifying", sync.OnceValue(func() error { broken.Store(true); return nil }))
		release()
		<-failed
		if restart {
			b.kill()
		}
		p.markDead("a", inc)
		broken.Store(false)
		if restart {
			b.start()
		}
		moved(t, p, id, "b")
		exactly(t, b, id, want)
	}
}

// The source's disk loses a tail that was already staged. On restart the source truncates the torn frame and writes
// different records: fewer, as many or more bytes than before. The destination detects that its staged tail differs and
// fetches it again.
func TestSourceRewroteItsTail(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, other := range []int{1, 10, 30} {
			p, a, b, id, want, release := copiedUntilFreeze(t, nil, nil)
			a.kill()
			files := segmentsIn(t, a.fs, "store")
			// Drop the last three bytes of the last frame. The record was acknowledged, but a disk that ignores fsync
			// loses it.
			change(t, a.fs, files[len(files)-1], func(c []byte) []byte { return c[:len(c)-3] })
			a.start()
			eventually.Holds(t, "the source is open again", func() bool { return a.append(id, "probe") == nil })
			want = append(want[:len(want)-1], "probe")
			want = append(want, fill(t, a, id, "other", other, 1000)...)
			release()
			moved(t, p, id, "b")
			exactly(t, b, id, want)
		}
	})
}

// The source has written bytes without syncing them, and the destination must not copy those. The source then crashes,
// loses them, and acknowledges different records at the same offsets.
func TestUnsyncedBytesAreNotCopied(t *testing.T) {
	var armed, once atomic.Bool
	stalled, syncs := make(chan struct{}), make(chan struct{})
	stall := func(op errorfs.Op) error {
		if op.Kind == errorfs.OpFileSyncData && path.Ext(op.Path) == ".log" && armed.Load() {
			if once.CompareAndSwap(false, true) {
				close(stalled)
			}
			<-syncs
			return syscall.EIO
		}
		return nil
	}
	p, a, b, id, want, release := copiedUntilFreeze(t, stall, nil)
	armed.Store(true)
	lost := make(chan error, 1)
	before := a.store
	go func() {
		l, err := before.Log(id)
		if err == nil {
			_, err = l.Append(t.Context(), records("lost", 5))
		}
		lost <- err
	}()
	<-stalled
	passes := b.mover.Progress()[0].Attempt
	eventually.Holds(t, "more attempts while bytes are unsynced", func() bool {
		return b.mover.Progress()[0].Attempt > passes+2
	})
	crashed := a.fs.CrashClone(vfs.CrashCloneCfg{})
	close(syncs)
	if err := <-lost; err == nil {
		t.Fatal("an append was acknowledged whose sync failed")
	}
	a.kill()
	a.fs = crashed
	armed.Store(false)
	a.start()
	eventually.Holds(t, "the source is open again", func() bool { return a.append(id, "probe") == nil })
	want = append(append(want, "probe"), fill(t, a, id, "instead", 8, 100)...)
	release()
	moved(t, p, id, "b")
	exactly(t, b, id, want)
}
