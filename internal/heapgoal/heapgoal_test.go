package heapgoal

import (
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"testing"

	"github.com/naradctl/naradctl-plane/test/rig/eventually"
)

func currentPercent() uint64 {
	sample := []metrics.Sample{{Name: "/gc/gogc:percent"}}
	metrics.Read(sample)
	return sample[0].Value.Uint64()
}

func TestPercent(t *testing.T) {
	for _, c := range []struct{ liveMiB, files, want int }{
		{0, largeTree, 100}, {100, largeTree, 100}, {125, largeTree, 60}, {4000, largeTree, 20}, {640, 1 << 20, 60},
	} {
		if got := percent(int64(c.liveMiB)<<20, c.files); got != c.want {
			t.Errorf("%+v: got %d", c, got)
		}
	}
}

func TestThePercentageFollowsTheHeapUntilTheLastRelease(t *testing.T) {
	const original = 150
	defer debug.SetGCPercent(debug.SetGCPercent(original))
	expectOriginal := func(when string) {
		if got := currentPercent(); got != original {
			t.Fatalf("%s: the percentage is %d", when, got)
		}
	}
	var first, second Claim
	t.Setenv("GOGC", "150")
	first.Set(largeTree)
	expectOriginal("with GOGC")
	t.Setenv("GOGC", "")
	first.Set(largeTree - 1)
	expectOriginal("with a small tree")

	first.Set(largeTree)
	second.Set(largeTree)
	first.Release()
	lists := make([]byte, minGoal)
	eventually.Holds(t, "the percentage has fallen", func() bool {
		runtime.GC()
		return currentPercent() == minPercent
	})
	runtime.KeepAlive(lists)
	second.Release()
	second.Set(largeTree)
	expectOriginal("after the last release")
}
