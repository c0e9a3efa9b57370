package main

import (
	"bytes"
	"compress/gzip"
	"io"
	"regexp"
	"runtime"
	runtimepprof "runtime/pprof"
	"testing"

	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// ballastBytes is so large that the profiler always samples the allocation.
const ballastBytes = 64 << 20

func newBallast() []byte { return make([]byte, ballastBytes) }

func ownHeapProfile() []byte {
	runtime.GC()
	var compressed bytes.Buffer
	must.Do(runtimepprof.WriteHeapProfile(&compressed))
	return must.Get(io.ReadAll(must.Get(gzip.NewReader(&compressed))))
}

func TestLiveHeapExcludesMatchingStacksAndGarbage(t *testing.T) {
	runtime.KeepAlive(newBallast())
	excluded, counted := newBallast(), make([]byte, ballastBytes)
	heap := ownHeapProfile()
	runtime.KeepAlive(excluded)
	runtime.KeepAlive(counted)
	all, rest := must.Get(liveHeap(heap, memtable)), must.Get(liveHeap(heap, regexp.MustCompile(`\.newBallast$`)))
	if all-rest != ballastBytes || rest < ballastBytes {
		t.Errorf("%d bytes in total, and %d without the ballast", all, rest)
	}
	for _, bad := range [][]byte{nil, []byte("not found"), heap[:len(heap)-1]} {
		if _, err := liveHeap(bad, memtable); err == nil {
			t.Errorf("a malformed profile of %d bytes was accepted", len(bad))
		}
	}
}

func TestLiveHeapExcludesMemtables(t *testing.T) {
	const function = "github.com/cockroachdb/pebble/v2.(*DB).newMemTable"
	if !memtable.MatchString(function) || !bounded.MatchString(function) {
		t.Errorf("%s is counted", function)
	}
}

func FuzzLiveHeap(f *testing.F) {
	f.Add(ownHeapProfile())
	f.Fuzz(func(t *testing.T, heap []byte) {
		if total, err := liveHeap(heap, bounded); err == nil && total <= 0 {
			t.Errorf("a total of %d was accepted", total)
		}
	})
}
