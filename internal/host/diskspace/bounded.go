package diskspace

import (
	"context"
	"sync"
	"time"
)

// measureTimeout is how long callers wait for one measurement.
const measureTimeout = time.Second

// Bounded wraps a check of the free space for callers that must not hang with the disk, as statfs does on a network
// file system. Concurrent callers share one check. Once that check has taken measureTimeout, they get the previous
// result. A system call cannot be interrupted, so at most one goroutine stays behind until the disk responds.
func Bounded(check func() error) func() error {
	var mu sync.Mutex
	var result error
	var running context.Context // nil between checks
	return func() error {
		mu.Lock()
		if running == nil {
			ctx, finish := context.WithTimeout(context.Background(), measureTimeout)
			running = ctx
			go func() {
				defer finish()
				err := check()
				mu.Lock()
				defer mu.Unlock()
				result, running = err, nil
			}()
		}
		done := running.Done()
		mu.Unlock()
		<-done
		mu.Lock()
		defer mu.Unlock()
		return result
	}
}
