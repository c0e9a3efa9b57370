package drivertest

import (
	"context"
	"fmt"
	"path/filepath"
	"time"

	"github.com/naradctl/naradctl-plane/driver"
)

// idleFor is how long the suite waits for background work, such as a periodic compaction, that a driver has failed to
// stop. Only the suite's own tests change the value.
var idleFor = 15 * time.Second

// idlePolls is how often the partitions are examined within idleFor.
const idlePolls = 10

var noBackgroundWork = check{
	"background work stays stopped in a long freeze and after a close",
	"a compaction or a timer would change files that the agent has already copied", staysIdle,
}

// staysIdle watches a frozen and a closed partition at the same time, so that the suite waits only once.
func staysIdle(t *trial, ctx context.Context) error {
	if t.failed > 0 {
		return skipped(fmt.Sprintf("it takes %s, and runs once all other checks pass", idleFor))
	}
	steps, err := t.watchClosed(ctx)
	if err != nil {
		return err
	}
	if err := inOrder(ctx, t.reopen, t.write, t.halt); err != nil {
		return err
	}
	unchanged, err := t.watchFiles("freeze")
	if err != nil {
		return err
	}
	steps = append(steps, t.refusesWrites("frozen"), unchanged)
	for start, elapsed := time.Now(), time.Duration(0); elapsed < idleFor; {
		if err := wait(ctx, idleFor/idlePolls); err != nil {
			return err
		}
		elapsed = time.Since(start)
		if err := inOrder(ctx, steps...); err != nil {
			return fmt.Errorf("after %s: %w", time.Since(start).Round(time.Second), err)
		}
	}
	return inOrder(ctx, t.reopen, t.verifyAcked)
}

// watchClosed creates and closes a second partition, and returns the steps that check its files. There are no steps
// for a driver that starts processes, whose freeze is already a close, or for one that serves only a single partition.
func (t *trial) watchClosed(ctx context.Context) ([]func(context.Context) error, error) {
	if t.Starts {
		return nil, nil
	}
	if err := t.close(ctx); err != nil {
		return nil, err
	}
	other := t.second("closed")
	if other.create(ctx) != nil {
		return nil, other.close(ctx)
	}
	// The write gives a compaction something to do. The client may be unable to reach a second partition.
	brief, cancel := context.WithTimeout(ctx, t.writeWait())
	defer cancel()
	_ = other.write(brief)
	if err := other.close(ctx); err != nil {
		return nil, err
	}
	unchanged, err := other.watchFiles("close")
	return []func(context.Context) error{unchanged}, err
}

// second returns a trial of another partition, in the named subdirectory.
func (t *trial) second(dir string) *trial {
	p := driver.Partition{Name: t.Topic + "/1", Directory: filepath.Join(t.Dir, dir)}
	return &trial{Subject: t.Subject, p: p, files: t.files}
}

// watchFiles reads the partition's files after the named call. The returned step fails if a file has changed since
// then, or is open for writing.
func (t *trial) watchFiles(call string) (func(context.Context) error, error) {
	before, err := digests(t.p.Directory, t.files)
	return func(ctx context.Context) error {
		after, err := digests(t.p.Directory, t.files)
		if err != nil {
			return err
		}
		if changed := different(before, after); changed != "" {
			return fmt.Errorf("%s has changed since the %s was confirmed", changed, call)
		}
		return t.unused(ctx)
	}, err
}
