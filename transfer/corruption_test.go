package transfer_test

import (
	"errors"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs/errorfs"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/rig/eventually"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer"
)

// Bits flip on the wire. The corruption is detected, the range is fetched again, and the copy is intact.
func TestBitFlipOnTheWire(t *testing.T) {
	p, a, b := hosts(t)
	var flips atomic.Int64
	a.wrap = func(h http.Handler) http.Handler {
		return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if strings.HasPrefix(r.URL.Path, transfer.BulkPath) && flips.Add(1) <= 3 {
				w = &flippingWriter{ResponseWriter: w}
			}
			h.ServeHTTP(w, r)
		})
	}
	id := partition(a, b)
	want := fill(t, a, id, "r", 200, 1000)
	p.setTarget(id, "b")
	moved(t, p, id, "b")
	checkHolds(t, b, id, want)
	if flips.Load() < 4 {
		t.Errorf("%d bulk requests: the damaged ranges were not fetched again", flips.Load())
	}
}

type flippingWriter struct {
	http.ResponseWriter
	done bool
}

func (w *flippingWriter) Write(b []byte) (int, error) {
	if !w.done && len(b) > 100 {
		b = append([]byte(nil), b...)
		b[len(b)/2] ^= 0x10
		w.done = true
	}
	return w.ResponseWriter.Write(b)
}

// Previously staged bytes that have the right length but different content are detected by their digests and fetched
// again.
func TestStagedBytesOfAnotherContent(t *testing.T) {
	p, a, b, id := pair(t)
	want := fill(t, a, id, "r", 60, 1000)
	// Fill the coming move's staging directory with valid frames of other records.
	other := newNode(t, p, "c")
	other.start()
	b.mover.Close()
	move := p.setTarget(id, "b")
	st, err := b.store.Stage(t.Context(), id, move)
	must.OK(t, err)
	m, err := a.store.Manifest(id, nil)
	must.OK(t, err)
	foreign := cluster.PartitionID{Topic: p.createTopic("foreign", "c")}
	eventually.Holds(t, "open", func() bool { return p.assignment(foreign).Opened })
	fill(t, other, foreign, "q", 60, 1000)
	fm, err := other.store.Manifest(foreign, nil)
	must.OK(t, err)
	f, err := other.store.OpenFile(foreign, fm.Files[0].Name)
	must.OK(t, err)
	buf, err := io.ReadAll(io.NewSectionReader(f, 0, int64(min(fm.Files[0].Size, m.Files[0].Size))))
	must.OK(t, err)
	must.OK(t, errors.Join(st.Write(m.Files[0].Name, 0, buf), st.Close(), f.Close()))
	b.restart()
	moved(t, p, id, "b")
	checkHolds(t, b, id, want)
	if got, _ := b.read(id); len(got) != len(want) {
		t.Errorf("%d records at b, want %d", len(got), len(want))
	}
}

// The install fails on a disk error at the destination. The source remains the owner and accepts writes, the move
// reports the cause, and it completes once the disk recovers.
func TestInstallFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, a, b := hosts(t)
		b.settings.HandoffTTL = shortTTL
		var broken atomic.Bool
		b.onDisk(func(op errorfs.Op) error {
			if broken.Load() && op.Kind == errorfs.OpRename && strings.Contains(op.Path, "staging") {
				return syscall.EROFS
			}
			return nil
		})
		id := partition(a, b)
		want := fill(t, a, id, "r", 50, 1000)
		broken.Store(true)
		p.setTarget(id, "b")
		eventually.Holds(t, "the move says why it fails", func() bool {
			m := progressOf(b, id)
			return m.Attempt > 1 && strings.Contains(m.LastError, syscall.EROFS.Error())
		})
		if got := p.assignment(id); got.Owner != "a" {
			t.Fatalf("the install failed and the owner is %s", got.Owner)
		}
		eventually.Holds(t, "the source accepts", func() bool { return a.append(id, "meanwhile") == nil })
		broken.Store(false)
		moved(t, p, id, "b")
		checkHolds(t, b, id, append(want, "meanwhile"))
	})
}
