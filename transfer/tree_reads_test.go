//go:build linux

package transfer_test

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/test/rig/need"
	"github.com/naradctl/naradctl-plane/transfer/move"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// bytesRead returns the kernel's count of the bytes that this process has read from files and sockets.
func bytesRead() (n int64, _ error) {
	text, err := os.ReadFile("/proc/self/io")
	if err == nil {
		_, err = fmt.Sscanf(string(text), "rchar: %d", &n)
	}
	return n, err
}

func randomBlocks(n int) []byte {
	data := make([]byte, n*store.BlockSize)
	_, _ = rand.NewChaCha8([32]byte{}).Read(data) // never fails
	return data
}

const checkpointText = "written by the checkpoint"

// checkpointAtFreeze creates a file of whole blocks. The first freeze changes one page in every third block, and
// appends further blocks.
func (r *treeRig) checkpointAtFreeze(blocks, appended int) {
	path := filepath.Join(r.dir(r.a), "table")
	must.OK(r.t, os.WriteFile(path, randomBlocks(blocks), 0o600))
	r.driver.onFreeze = sync.OnceFunc(func() {
		f := must.Get(os.OpenFile(path, os.O_WRONLY, 0))
		defer f.Close()
		for i := 1; i < blocks; i += 3 {
			must.Get(f.WriteAt([]byte(checkpointText), int64(i*store.BlockSize+i<<13)))
		}
		must.Get(f.WriteAt(randomBlocks(appended), int64(blocks*store.BlockSize)))
	})
}

func TestAFreezeReadsAChangedFileOnceForEachCheck(t *testing.T) {
	_, err := bytesRead()
	need.Available(t, "I/O accounting", err)
	const blocks, touched = 48, 16
	for _, settled := range []bool{false, true} {
		t.Run(fmt.Sprint("settled=", settled), func(t *testing.T) {
			r := newTreeRig(t)
			if r.checkpointAtFreeze(blocks, 0); settled {
				settle(t)
			}
			var readBefore sync.Map
			note := func(step string) { readBefore.LoadOrStore(step, must.Get(bytesRead())) }
			checkpoint := r.driver.onFreeze
			r.driver.onFreeze = func() { checkpoint(); note("freeze") }
			r.b.beforeEach(func(step string) error { note(step); return nil })
			reported := r.p.record(r.move()).Stats.FrozenReadBytes
			from, _ := readBefore.Load("freeze")
			for _, step := range []struct {
				name   string
				next   move.Phase
				blocks int64
			}{
				{"the source's listing", move.CopyingTail, blocks},
				{"copying the pages", move.Verifying, 0},
				{"the verification", move.Installing, touched},
				{"the audit", move.Flipping, 2 * touched}, // each touched block and its successor
			} {
				to, _ := readBefore.Load(step.next.String())
				// The slack covers the pages, the messages, and the search of /proc for writers.
				const slack = touched / 2
				if n := (to.(int64) - from.(int64)) / store.BlockSize; n < step.blocks || n > step.blocks+slack {
					t.Errorf("%s read %d MiB, want %d", step.name, n, step.blocks)
				}
				from = to
			}
			if reported/store.BlockSize != touched {
				t.Errorf("the move reports %d bytes, want %d MiB and the pages", reported, touched)
			}
			r.compare()
		})
	}
}

func TestFrozenReadsIncludeAFileThatIsVerifiedOnArrival(t *testing.T) {
	const touched, appended = 2, 9
	r := newTreeRig(t)
	r.checkpointAtFreeze(3*touched, appended)
	if n := r.p.record(r.move()).Stats.FrozenReadBytes / store.BlockSize; n != touched+2*appended {
		t.Errorf("the move reports %d MiB, want %d fetched and %d read back", n, appended, touched+appended)
	}
	r.compare()
}

// pageDamager changes the pages that hold checkpointText.
type pageDamager struct{ http.ResponseWriter }

func (w pageDamager) Write(b []byte) (int, error) {
	return w.ResponseWriter.Write(bytes.ReplaceAll(b, []byte(checkpointText), bytes.ToUpper([]byte(checkpointText))))
}

func TestI5PagesDamagedInAFreezeAreCopiedAgain(t *testing.T) {
	for name, appended := range map[string]int{"found by the final verification": 0, "found on arrival": 9} {
		t.Run(name, func(t *testing.T) {
			r := newTreeRig(t)
			r.checkpointAtFreeze(18, appended)
			var requests atomic.Int32
			r.intercept.Store(new(func(w http.ResponseWriter, req *http.Request, next http.Handler) {
				if r.driver.freezes.Load() > 0 && strings.HasSuffix(req.URL.Path, "/pages") && requests.Add(1) == 1 {
					w = pageDamager{w}
				}
				next.ServeHTTP(w, req)
			}))
			attempts := r.p.record(r.move()).Stats.Attempts
			r.compare()
			if requests.Load() < 2 || appended > 0 && attempts != 1 {
				t.Errorf("the repair took %d requests for pages, and %d attempts", requests.Load(), attempts)
			}
		})
	}
}
