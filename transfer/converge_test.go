//go:build linux

package transfer_test

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/rig/eventually"
	"github.com/naradctl/naradctl-plane/test/rig/need"
	"github.com/naradctl/naradctl-plane/transfer"
	"github.com/naradctl/naradctl-plane/transfer/move"
)

const (
	page = 8 << 10
	mib  = 1 << 20
	// listing is more than a move sends to describe a small tree.
	listing = 8 << 10
)

// write overwrites size bytes at each offset of a source file. Its time in the future makes the file count as being
// written, however slowly the test runs.
func (r *treeRig) write(name string, size int, offsets ...int64) {
	path := filepath.Join(r.dir(r.a), name)
	f, err := os.OpenFile(path, os.O_CREATE|os.O_WRONLY, 0o600)
	data := make([]byte, size)
	for _, at := range offsets {
		_, _ = rand.Read(data)
		_, written := f.WriteAt(data, at)
		err = errors.Join(err, written)
	}
	if err = errors.Join(err, f.Close(), os.Chtimes(path, time.Time{}, time.Now().Add(time.Hour))); err != nil {
		r.t.Error(err)
	}
}

// every returns n offsets at a distance.
func every(distance int64, n int) (offsets []int64) {
	for i := range int64(n) {
		offsets = append(offsets, i*distance)
	}
	return offsets
}

// withoutPageStreams makes the source respond like one of release 0.5.
func (r *treeRig) withoutPageStreams() {
	r.intercept.Store(new(func(w http.ResponseWriter, req *http.Request, next http.Handler) {
		if req.URL.Path == transfer.BulkPath+"pages" {
			req.URL.Path += "-unknown"
		}
		next.ServeHTTP(w, req)
	}))
}

// tailBytes returns a function that reports how many bytes were copied from the freeze on.
func (r *treeRig) tailBytes() func() uint64 {
	var before atomic.Uint64
	r.driver.onFreeze = func() { before.Store(r.b.mover.CopiedBytes()) }
	return func() uint64 { return r.b.mover.CopiedBytes() - before.Load() }
}

func TestPassesRepeatWhileRewritesShrink(t *testing.T) {
	need.Slow(t)
	for _, older := range []bool{false, true} {
		t.Run(fmt.Sprint("older=", older), func(t *testing.T) {
			r := newTreeRig(t)
			if older {
				r.withoutPageStreams()
			}
			r.write("db", 32*mib, 0)
			tail := r.tailBytes()
			rewrites := []int{16 * mib, 8 * mib, 5 * mib, page}
			r.b.before(move.Measuring.String(), func() error {
				if len(rewrites) > 0 {
					r.write("db", rewrites[0], 0)
					rewrites = rewrites[1:]
				}
				return nil
			})
			stats := r.p.record(r.move()).Stats
			r.compare()
			if tail() > listing || !stats.Converged || stats.Passes < 4 {
				t.Errorf("the freeze copied %d bytes: %+v", tail(), stats)
			}
		})
	}
}

func TestAPassThatGainsNothingIsTheLast(t *testing.T) {
	r := newTreeRig(t)
	r.write("db", 16*mib, 0)
	r.b.before(move.Measuring.String(), func() error { r.write("db", 6*mib, 0); return nil })
	stats := r.p.record(r.move()).Stats
	r.compare()
	if stats.Converged || stats.Passes != 2 {
		t.Errorf("%+v", stats)
	}
}

func TestAHeldMoveKeepsUpWithRewritesAndShowsItsLag(t *testing.T) {
	r := newTreeRig(t)
	r.write("db", 16*mib+100, 0)
	r.write("medium", 40*page, 0)
	tail := r.tailBytes()
	r.p.holdMoves(r.id)
	r.p.setTarget(r.id, "b")
	awaitPhase(r.b, r.id, cluster.PhaseReady)

	const changed = (16*8+1)*page + 100
	var written atomic.Bool
	var lag atomic.Uint64
	// Concurrent page streams wait for the sample, because each page that arrives reduces the lag.
	sampleLag := sync.OnceFunc(func() { lag.Store(uint64(progressOf(r.b, r.id).Lag)) })
	r.intercept.Store(new(func(w http.ResponseWriter, req *http.Request, next http.Handler) {
		fetches := strings.HasSuffix(req.URL.Path, "/pages") && req.Header.Get("Narad-No-Contents") == ""
		if fetches && written.Load() {
			sampleLag()
		}
		next.ServeHTTP(w, req)
	}))
	before := r.b.mover.CopiedBytes()
	r.b.beforeEach(func(step string) error {
		if step == move.Measuring.String() && !written.Swap(true) {
			r.write("db", page, every(mib/8, 16*8)...)
			r.write("db", 100, 16*mib)
			r.write("medium", 1, 3*page)
		}
		return nil
	})
	eventually.Holds(t, "the changes are copied", func() bool {
		r.b.mover.Retry(r.id)
		return r.b.mover.CopiedBytes() >= before+changed
	})
	if got := lag.Load(); got < changed-listing || got > changed+listing {
		t.Errorf("the lag was %d bytes, want %d", got, changed)
	}
	r.p.cutOver(r.id)
	eventually.Holds(t, "moved", func() bool { return r.p.settled(r.id, "b") && r.a.closed() })
	r.compare()
	if total := r.b.mover.CopiedBytes() - before; tail() > listing || total > changed+2*listing {
		t.Errorf("%d bytes were copied, %d of them in the freeze", total, tail())
	}
}

func TestTheFreezesRequestsDoNotGrowWithItsChanges(t *testing.T) {
	need.Slow(t)
	r := newTreeRig(t)
	const blocks, logs = 96, 40
	r.write("db", blocks*mib, 0)
	for i := range logs {
		r.write(fmt.Sprint("log", i), 20*page+7, 0)
	}
	var requests atomic.Int32
	var before atomic.Uint64
	r.driver.onFreeze = func() {
		r.write("db", page, every(2*mib, blocks/2)...)
		for i := range logs {
			r.write(fmt.Sprint("log", i), 100, 20*page+7)
		}
		before.Store(r.b.mover.CopiedBytes())
		r.onRequest.Store(new(func(path string) {
			if strings.HasPrefix(path, transfer.BulkPath) || strings.Contains(path, "FileBatchService") {
				requests.Add(1)
			}
		}))
	}
	r.move()
	r.compare()
	// Seven page streams and a batch are in flight together.
	if n, sent := requests.Load(), r.b.mover.CopiedBytes()-before.Load(); n > 8 || sent > blocks/2*page+4*listing {
		t.Errorf("the freeze made %d requests for %d bytes", n, sent)
	}
}

func TestMediumFilesShareRequests(t *testing.T) {
	r := newTreeRig(t)
	for i := range 120 {
		r.write(fmt.Sprint("medium", i), 150_000, 0)
	}
	for i := range 20 {
		r.write(fmt.Sprint("larger", i), mib+1, 0)
	}
	var requests atomic.Int32
	r.onRequest.Store(new(func(path string) {
		if strings.HasPrefix(path, transfer.BulkPath) && !strings.HasSuffix(path, "/pages") {
			t.Errorf("%s has a request of its own", path)
		} else if strings.HasSuffix(path, "/ReadFiles") {
			requests.Add(1)
		}
	}))
	r.move()
	r.compare()
	if n := requests.Load(); n > 30 {
		t.Errorf("120 files took %d batches", n)
	}
}

// cutWriter breaks the connection after some bytes, or damages the byte there.
type cutWriter struct {
	http.ResponseWriter
	left   int
	damage bool
}

func (w *cutWriter) Write(p []byte) (int, error) {
	if at := w.left; at >= 0 && at < len(p) {
		if !w.damage {
			_, _ = w.ResponseWriter.Write(p[:at])
			_ = http.NewResponseController(w.ResponseWriter).Flush()
			panic(http.ErrAbortHandler)
		}
		p = bytes.Clone(p)
		p[at] ^= 1
	}
	w.left -= len(p)
	return w.ResponseWriter.Write(p)
}

func TestI5APageStreamThatIsCutOrDamagedInTheFreezeLosesNothing(t *testing.T) {
	for damage, freezes := range map[bool]int32{false: 1, true: 2} {
		t.Run(fmt.Sprint("damage=", damage), func(t *testing.T) {
			r := newTreeRig(t)
			r.write("db", 8*mib, 0)
			var disturbed atomic.Bool
			r.driver.onFreeze = func() {
				if disturbed.Load() {
					return
				}
				r.write("db", page, every(2*mib, 4)...)
				r.intercept.Store(new(func(w http.ResponseWriter, req *http.Request, next http.Handler) {
					if strings.HasSuffix(req.URL.Path, "/pages") && !disturbed.Swap(true) {
						w = &cutWriter{w, 2*page + page/2, damage}
					}
					next.ServeHTTP(w, req)
				}))
			}
			r.move()
			r.compare()
			if n := r.driver.freezes.Load(); !disturbed.Load() || n > freezes {
				t.Errorf("%d freezes; disturbed: %t", n, disturbed.Load())
			}
		})
	}
}

func TestTheFreezeOpensNoConnection(t *testing.T) {
	r := newTreeRig(t)
	r.write("db", 24*mib, 0)
	var mu sync.Mutex
	known := map[string]bool{}
	r.intercept.Store(new(func(w http.ResponseWriter, req *http.Request, next http.Handler) {
		mu.Lock()
		data := strings.HasPrefix(req.URL.Path, transfer.BulkPath) || strings.Contains(req.URL.Path, "FileBatch")
		if data && r.driver.freezes.Load() > 0 && !known[req.RemoteAddr] {
			t.Errorf("%s needed a new connection", req.URL.Path)
		}
		known[req.RemoteAddr] = true
		mu.Unlock()
		next.ServeHTTP(w, req)
	}))
	// The pool is empty when the move first needs it, as after an idle minute.
	var once sync.Once
	r.b.before(move.Measuring.String(), func() error { once.Do(r.b.client.CloseIdleConnections); return nil })
	r.driver.onFreeze = func() { r.write("db", page, every(mib, 24)...) }
	r.move()
	r.compare()
}

// lateManifest delays the response to a freeze request after the destination has seen its first byte.
type lateManifest struct {
	*http.Transport
	delay time.Duration
}

func (l lateManifest) RoundTrip(req *http.Request) (*http.Response, error) {
	res, err := l.Transport.RoundTrip(req)
	if strings.HasSuffix(req.URL.Path, "/PrepareHandoff") {
		<-time.After(l.delay)
	}
	return res, err
}

func TestTheDowntimeIncludesTheFinalManifestsJourney(t *testing.T) {
	const journey = time.Second
	r := newTreeRig(t)
	r.b.client.Transport = lateManifest{r.b.client.Transport.(*http.Transport), journey}
	if stats := r.p.record(r.move()).Stats; stats.Freeze < journey || stats.Duration < stats.Downtime {
		t.Errorf("%+v", stats)
	}
}

func TestMaxPauseCountsTheChangesThatTheLinkHasToCarry(t *testing.T) {
	r := newTreeRig(t)
	r.write("db", 2*mib, 0)
	// The limit is just above the source's estimate, and each pass takes longer than the difference.
	r.b.maxPause.Store(int64(1500 * time.Millisecond))
	var slow atomic.Bool
	r.b.before(move.Measuring.String(), func() error { r.write("db", 2*mib, 0); slow.Store(true); return nil })
	r.intercept.Store(new(func(w http.ResponseWriter, req *http.Request, next http.Handler) {
		if strings.HasSuffix(req.URL.Path, "/pages") && req.Header.Get("Narad-No-Contents") == "" && slow.Swap(false) {
			<-time.After(time.Second)
		}
		next.ServeHTTP(w, req)
	}))
	r.p.setTarget(r.id, "b")
	awaitPhase(r.b, r.id, cluster.PhaseBlocked)
	if p := progressOf(r.b, r.id); p.Remedy.Action != cluster.RaiseMaxPause || r.driver.freezes.Load() > 0 {
		t.Fatalf("%d freezes: %+v", r.driver.freezes.Load(), p)
	}
	r.b.beforeEach(func(string) error { return nil })
	r.b.maxPause.Store(0)
	r.b.mover.Retry(r.id)
	eventually.Holds(t, "moved", func() bool { return r.p.settled(r.id, "b") && r.a.closed() })
	r.compare()
}
