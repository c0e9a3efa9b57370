// Package heapgoal collects garbage more often while the process moves a large tree of files.
//
// A move holds several lists of all files, and the copied data becomes garbage. By default, Go lets that garbage grow
// as large as the lists, which doubles the memory that an agent takes from the host's services.
//
// The package sets no hard limit, so a heap above the goal cannot make the collector run continuously. The package
// does nothing if GOGC is set.
package heapgoal

import (
	"os"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync"
)

const (
	// largeTree is the number of files from which the saved memory is worth the additional collections.
	largeTree = 100_000
	// The heap's goal is bytesPerFile for each claimed file, and at least minGoal.
	bytesPerFile = 1 << 10
	minGoal      = 200 << 20
	// minPercent bounds the collector's work at five times that of defaultPercent. Both are values of GOGC.
	minPercent, defaultPercent = 20, 100
)

// process holds the sum of all claims. Its mutex also guards each Claim.
var process struct {
	sync.Mutex
	files int
	// original is the percentage to restore after the last claim.
	original int
	// watching means that afterCollection is scheduled.
	watching bool
}

// Claim counts the files of one move toward the goal. Its zero value is ready, and it is safe for concurrent use.
type Claim struct {
	files    int
	released bool
}

// Set replaces the claim's number of files. It has no effect after Release.
func (c *Claim) Set(files int) {
	if files < largeTree || os.Getenv("GOGC") != "" {
		files = 0
	}
	process.Lock()
	defer process.Unlock()
	if !c.released {
		c.update(files)
	}
}

// Release ends the claim.
func (c *Claim) Release() {
	process.Lock()
	defer process.Unlock()
	c.released = true
	c.update(0)
}

func (c *Claim) update(files int) {
	if files == c.files {
		return
	}
	first := process.files == 0
	process.files += files - c.files
	c.files = files
	switch {
	case process.files == 0:
		debug.SetGCPercent(process.original)
	case first:
		process.original = adjust()
	}
}

// adjust sets the percentage for the current live heap, and schedules the next adjustment. It returns the previous
// percentage. The caller must hold the mutex.
func adjust() int {
	if !process.watching {
		process.watching = true
		// The next collection frees this object. It is a pointer, because the runtime batches small pointerless ones.
		runtime.AddCleanup(new(*byte), afterCollection, struct{}{})
	}
	live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
	metrics.Read(live)
	return debug.SetGCPercent(percent(int64(live[0].Value.Uint64()), process.files))
}

func afterCollection(struct{}) {
	process.Lock()
	defer process.Unlock()
	process.watching = false
	if process.files > 0 {
		adjust()
	}
}

// percent returns by how much a heap with the given live bytes may grow before the next collection.
func percent(live int64, files int) int {
	goal := max(minGoal, int64(files)*bytesPerFile)
	return int(min(defaultPercent, max(minPercent, 100*(goal-live)/max(live, 1))))
}
