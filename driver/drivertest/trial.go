package drivertest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/host/openfiles"
)

const (
	// frozenFor is how long clients keep trying to write during a freeze.
	frozenFor = 300 * time.Millisecond
	// refusalWait is the minimum of writeWait.
	refusalWait = 200 * time.Millisecond
	writers     = 4
	// pace is how long a client waits before its next write.
	pace = 5 * time.Millisecond
	// recheckedKeys is how many of the oldest and of the newest keys verifyAcked keeps for later checks.
	recheckedKeys = 5
	// A freeze that does not flush loses data only if a buffer happens to be non-empty. The copy is therefore checked
	// at least minCopies times, and up to maxCopies times within copyBudget.
	minCopies  = 4
	maxCopies  = 12
	copyBudget = 3 * time.Second
)

// trial is the state of one run.
type trial struct {
	driver.Description
	Subject
	p     driver.Partition
	files driver.Files
	keys  int
	// latency is the longest time that a single write to the open partition has taken.
	latency time.Duration
	// acked are the keys whose writes were acknowledged.
	acked []string
	// failed counts the checks that have failed.
	failed int
	// warning becomes the Result.Warning of the running check.
	warning string
}

// inOrder runs the steps until one fails.
func inOrder(ctx context.Context, steps ...func(context.Context) error) error {
	for _, step := range steps {
		if err := step(ctx); err != nil {
			return err
		}
	}
	return nil
}

// do calls fn with the timeout for one call.
func (t *trial) do(ctx context.Context, fn func(ctx context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, t.Patience)
	defer cancel()
	return fn(ctx)
}

func (t *trial) open(ctx context.Context, fresh bool) error {
	return t.do(ctx, func(ctx context.Context) error { return t.Driver.Open(ctx, t.p, fresh) })
}

// create opens the partition with fresh set, and reopen without it.
func (t *trial) create(ctx context.Context) error { return t.open(ctx, true) }

func (t *trial) reopen(ctx context.Context) error { return t.open(ctx, false) }

func (t *trial) close(ctx context.Context) error {
	return t.do(ctx, func(ctx context.Context) error { return t.Driver.Close(ctx, t.p) })
}

func (t *trial) freeze(ctx context.Context) (position uint64, err error) {
	err = t.do(ctx, func(ctx context.Context) error {
		position, err = t.Driver.Freeze(ctx, t.p)
		return err
	})
	return position, err
}

// halt is freeze without the position, for use with inOrder.
func (t *trial) halt(ctx context.Context) error {
	_, err := t.freeze(ctx)
	return err
}

// end closes the partition in its current directory.
func (t *trial) end(ctx context.Context) error {
	if err := t.close(ctx); err != nil {
		return fmt.Errorf("partition %s in %s could not be closed: %w", t.p.Name, t.p.Directory, err)
	}
	return nil
}

func (t *trial) newKey() string {
	t.keys++
	return fmt.Sprintf("key_%d", t.keys)
}

func (t *trial) writeKey(ctx context.Context, key string) error {
	return t.do(ctx, func(ctx context.Context) error { return t.Write(ctx, t.p, key) })
}

// writeWait is how long a write may take before it counts as not acknowledged. It adapts to slow clients and hosts,
// where a fixed limit would make every write look refused.
func (t *trial) writeWait() time.Duration { return max(refusalWait, 3*t.latency) }

// write writes a new key and records it as acknowledged.
func (t *trial) write(ctx context.Context) error {
	if t.Write == nil {
		return nil
	}
	key, start := t.newKey(), time.Now()
	if err := t.writeKey(ctx, key); err != nil {
		return fmt.Errorf("a client cannot write to an open partition: %w", err)
	}
	t.latency = max(t.latency, time.Since(start))
	t.acked = append(t.acked, key)
	return nil
}

// refusesWrites returns a step that attempts a write, and fails if it is acknowledged.
func (t *trial) refusesWrites(state string) func(context.Context) error {
	return func(ctx context.Context) error {
		if t.Write == nil {
			return nil
		}
		ctx, cancel := context.WithTimeout(ctx, t.writeWait())
		defer cancel()
		if t.Write(ctx, t.p, t.newKey()) == nil {
			return fmt.Errorf("a write was acknowledged by a %s partition", state)
		}
		return nil
	}
}

// verifyAcked checks that every acknowledged key can be read.
func (t *trial) verifyAcked(ctx context.Context) error {
	if t.Read == nil {
		return nil
	}
	var missing []string
	var last error
	for _, key := range t.acked {
		if err := t.do(ctx, func(ctx context.Context) error { return t.Read(ctx, t.p, key) }); err != nil {
			missing, last = append(missing, key), err
		}
	}
	if len(missing) > 0 {
		return fmt.Errorf("%d of %d acknowledged writes are missing, including %s: %w",
			len(missing), len(t.acked), missing[0], last)
	}
	if n := len(t.acked); n > 2*recheckedKeys {
		t.acked = slices.Concat(t.acked[:recheckedKeys], t.acked[n-recheckedKeys:])
	}
	return nil
}

// load starts concurrent writers. stop ends them and returns the acknowledged keys.
func (t *trial) load(ctx context.Context) (stop func() []string) {
	if t.Write == nil {
		return func() []string { return nil }
	}
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	var mu sync.Mutex
	var acked []string
	first := make(chan struct{}, writers)
	t.keys++
	round, p, limit := t.keys, t.p, t.writeWait()
	for w := range writers {
		wg.Go(func() {
			for n := 0; ctx.Err() == nil; n++ {
				key := fmt.Sprintf("key_%d_%d_%d", round, w, n)
				one, end := context.WithTimeout(ctx, limit)
				if t.Write(one, p, key) == nil {
					mu.Lock()
					acked = append(acked, key)
					mu.Unlock()
				}
				end()
				if n == 0 {
					first <- struct{}{}
				}
				_ = wait(ctx, pace)
			}
		})
	}
	for range writers {
		<-first
	}
	return func() []string {
		cancel()
		wg.Wait()
		return acked
	}
}

// checkUnchanged returns an error if a process has a file open for writing, or if any file changes within frozenFor.
func (t *trial) checkUnchanged(ctx context.Context) error {
	if err := t.unused(ctx); err != nil {
		return err
	}
	unchanged, err := t.watchFiles("freeze")
	if err != nil {
		return err
	}
	if err := wait(ctx, frozenFor); err != nil {
		return err
	}
	return unchanged(ctx)
}

func wait(ctx context.Context, d time.Duration) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-timer.C:
		return nil
	}
}

// unused returns an error if a process has a file open for writing.
func (t *trial) unused(context.Context) error {
	uses, err := openfiles.Writers(t.p.Directory, func(path string, _ bool) bool { return t.files.IsOmitted(path) })
	if err != nil {
		return err
	}
	if len(uses) > 0 {
		return errors.New(uses[0].String())
	}
	return nil
}
