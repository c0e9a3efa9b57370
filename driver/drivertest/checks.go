package drivertest

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/host/openfiles"
)

func describes(t *trial, ctx context.Context) error {
	return t.do(ctx, func(ctx context.Context) error {
		again, err := t.Driver.Describe(ctx)
		if err == nil && fmt.Sprint(again) != fmt.Sprint(t.Description) {
			err = fmt.Errorf("it reported %v, then %v", t.Description, again)
		}
		if err == nil && t.Version == "" {
			err = errors.New("version is empty: name the version of the files' format")
		}
		if err == nil {
			// The suite does not know the agent's host, so a loopback address is acceptable.
			_, err = cluster.PublishedAddress(t.Address, "localhost")
		}
		return err
	})
}

func opensNew(t *trial, ctx context.Context) error {
	if err := inOrder(ctx, t.create, t.create, t.write); err != nil {
		return fatal{err}
	}
	return nil
}

// refusesEmpty lets the refused Open leave omitted files, because engines take their lock before they look for data.
// The agent retries, so those files must not make a second Open succeed.
func refusesEmpty(t *trial, ctx context.Context) error {
	lost := t.second("1")
	if err := os.Mkdir(lost.p.Directory, 0o700); err != nil {
		return err
	}
	for _, problem := range []string{"it was opened", "it was refused once, but opened at the second attempt"} {
		refused := lost.reopen(ctx)
		if err := lost.close(ctx); err != nil {
			return fmt.Errorf("close after the refused open: %w", err)
		}
		if refused == nil {
			return errors.New(problem)
		}
	}
	return walk(lost.p.Directory, t.files, func(name string, info fs.FileInfo) error {
		if info.IsDir() {
			return nil
		}
		return fmt.Errorf("it was refused, but %s was created in it: look for the data before opening the engine, "+
			"or list the file in omitted if it never holds data", name)
	})
}

func keeps(t *trial, ctx context.Context) error {
	if err := inOrder(ctx, t.close, t.close, t.reopen, t.reopen); err != nil {
		return fatal{err}
	}
	if err := t.verifyAcked(ctx); err != nil {
		return err
	}
	if t.Write == nil || t.Read == nil {
		return noClient
	}
	return nil
}

func freshKeeps(t *trial, ctx context.Context) error {
	return inOrder(ctx, t.close, t.create, t.verifyAcked)
}

func reportsFiles(t *trial, ctx context.Context) error {
	return t.do(ctx, func(ctx context.Context) (err error) {
		if t.files, err = t.Driver.Files(ctx, t.p, time.Minute); err == nil {
			err = t.files.Validate()
		}
		return err
	})
}

func freezes(t *trial, ctx context.Context) error {
	stop := t.load(ctx)
	position, err := t.freeze(ctx)
	if err == nil {
		err = inOrder(ctx, t.checkUnchanged, t.refusesWrites("frozen"))
	}
	t.acked = append(t.acked, stop()...)
	if err != nil {
		return err
	}
	again, err := t.freeze(ctx)
	if err != nil {
		return fmt.Errorf("repeated freeze: %w", err)
	}
	if again != position {
		return fmt.Errorf("the position was %d, but a repeated freeze reports %d", position, again)
	}
	return nil
}

func freezesWhileFenced(t *trial, ctx context.Context) error {
	if err := t.halt(ctx); err != nil {
		return err
	}
	return t.whileFenced(func() error { return inOrder(ctx, t.halt, t.refusesWrites("frozen")) })
}

// fencedSuffix is appended to a directory's name when the suite moves the directory away to fence it.
const fencedSuffix = ".away"

// whileFenced calls fn while the directory is replaced with a plain file, which is how the agent fences it.
func (t *trial) whileFenced(fn func() error) error {
	away := t.p.Directory + fencedSuffix
	if err := os.Rename(t.p.Directory, away); err != nil {
		return err
	}
	err := os.WriteFile(t.p.Directory, []byte("The partition is being moved.\n"), 0o600)
	if err == nil {
		err = fn()
	}
	return errors.Join(err, os.Remove(t.p.Directory), os.Rename(away, t.p.Directory))
}

// lateOpener is a driver in another process, whose calls can arrive out of order.
type lateOpener interface {
	OpenLate(context.Context, driver.Partition) error
}

var _ lateOpener = (*driver.Client)(nil)

func refusesLate(t *trial, ctx context.Context) error {
	late, ok := t.Driver.(lateOpener)
	if !ok {
		return skipped("in-process calls cannot arrive late")
	}
	if err := t.halt(ctx); err != nil {
		return err
	}
	if t.do(ctx, func(ctx context.Context) error { return late.OpenLate(ctx, t.p) }) == nil {
		return errors.New("an Open with a lower sequence than the freeze was executed")
	}
	return t.refusesWrites("frozen")(ctx)
}

func copies(t *trial, ctx context.Context) error {
	start := time.Now()
	for round := 0; round < minCopies || round < maxCopies && time.Since(start) < copyBudget; round++ {
		if err := t.moveFiles(ctx, round); err != nil || t.Write == nil {
			return err
		}
	}
	return nil
}

// freezeAndCopy freezes immediately after an acknowledged write, and copies immediately after the freeze. Even rounds
// add concurrent writers. Odd rounds vary the number of writes, so that no batch size hides a missing flush.
func (t *trial) freezeAndCopy(ctx context.Context, to string, round int) (position uint64, err error) {
	if round%2 == 0 {
		stop := t.load(ctx)
		defer func() { t.acked = append(t.acked, stop()...) }()
	}
	for range 1 + round/2 {
		// Some stores reject concurrent writers.
		if err := t.write(ctx); err != nil && round%2 == 1 {
			return 0, err
		}
	}
	if position, err = t.freeze(ctx); err != nil {
		return 0, err
	}
	return position, copyFiles(t.p.Directory, to, t.files)
}

// moveFiles does a file move into a new directory.
func (t *trial) moveFiles(ctx context.Context, round int) error {
	if err := t.reopen(ctx); err != nil {
		return err
	}
	there := driver.Partition{Name: t.p.Name, Directory: filepath.Join(t.Dir, fmt.Sprintf("copy-%d", round))}
	position, err := t.freezeAndCopy(ctx, there.Directory, round)
	if err != nil {
		return err
	}
	left, err := digests(t.p.Directory, t.files)
	if err != nil {
		return err
	}
	if err := t.close(ctx); err != nil {
		return err
	}
	old := t.p
	t.p = there
	var found uint64
	if err := t.do(ctx, func(ctx context.Context) error {
		found, err = t.Driver.Check(ctx, t.p)
		return err
	}); err != nil {
		return fmt.Errorf("the copy is refused: %w", err)
	}
	if found == 0 && position > 0 {
		t.warning = fmt.Sprintf("Freeze reported position %d, but Check reports 0, as it would for an empty copy: "+
			"a move is refused if it omits a file with contents", position)
		if len(t.files.Omitted) > 0 {
			t.warning += fmt.Sprintf(", and the driver omits %q", t.files.Omitted)
		}
	}
	if found != position && found > 0 && position > 0 {
		return fmt.Errorf("the copy ends at position %d, but the freeze reported %d", found, position)
	}
	if err := t.whileFenced(func() error { return t.refusesWrites("checked")(ctx) }); err != nil {
		return fmt.Errorf("%w: it is not the owner yet", err)
	}
	if err := inOrder(ctx, t.reopen, t.verifyAcked, t.write); err != nil {
		return err
	}
	now, err := digests(old.Directory, t.files)
	if err == nil && different(left, now) != "" {
		err = fmt.Errorf("%s has changed in %s, though %s was opened",
			different(left, now), old.Directory, t.p.Directory)
	}
	return err
}

func thaws(t *trial, ctx context.Context) error {
	return inOrder(ctx, t.halt, t.reopen, t.write, t.verifyAcked)
}

// repeats abandons calls after various delays, and checks that retrying them works.
func repeats(t *trial, ctx context.Context) error {
	for _, after := range []time.Duration{0, time.Millisecond, 10 * time.Millisecond} {
		giveUp := func(fn func(context.Context) error) {
			brief, cancel := context.WithTimeout(ctx, after)
			defer cancel()
			_ = fn(brief) // the outcome of an abandoned call is unknown
		}
		giveUp(func(ctx context.Context) error { _, err := t.Driver.Freeze(ctx, t.p); return err })
		if err := t.halt(ctx); err != nil {
			return fmt.Errorf("freeze after one that was given up after %s: %w", after, err)
		}
		if err := t.refusesWrites("frozen")(ctx); err != nil {
			return err
		}
		giveUp(func(ctx context.Context) error { return t.Driver.Open(ctx, t.p, false) })
		if err := t.reopen(ctx); err != nil {
			return fmt.Errorf("open after one that was given up after %s: %w", after, err)
		}
		if err := t.write(ctx); err != nil {
			return err
		}
	}
	return t.verifyAcked(ctx)
}

// rejectsWaiting closes a frozen partition while writes are waiting, as the source does after the flip.
func rejectsWaiting(t *trial, ctx context.Context) error {
	if t.Write == nil {
		return noClient
	}
	if err := inOrder(ctx, t.reopen, t.halt); err != nil {
		return err
	}
	writing, cancel := context.WithCancel(ctx)
	defer cancel()
	var acked atomic.Int32
	var wg sync.WaitGroup
	for range writers {
		key := t.newKey()
		wg.Go(func() {
			// Retrying keeps a write waiting even if the store or the client times out quickly.
			for t.Write(writing, t.p, key) != nil {
				if wait(writing, pace) != nil {
					return
				}
			}
			acked.Add(1)
		})
	}
	settle := func(ctx context.Context) error { return wait(ctx, 2*t.writeWait()) }
	err := inOrder(ctx, settle, t.close, settle)
	cancel()
	wg.Wait()
	if n := acked.Load(); n > 0 {
		return fmt.Errorf("%d of %d writes sent after the freeze were acknowledged", n, writers)
	}
	return err
}

func closes(t *trial, ctx context.Context) error {
	if err := t.halt(ctx); err != nil {
		return err
	}
	for _, state := range []string{"frozen", "closed"} {
		if err := t.close(ctx); err != nil {
			return fmt.Errorf("close a %s partition: %w", state, err)
		}
	}
	if err := inOrder(ctx, t.refusesWrites("closed"), t.unused); err != nil {
		return err
	}
	if err := t.halt(ctx); err != nil {
		return fmt.Errorf("freeze a closed partition: %w", err)
	}
	return inOrder(ctx, t.refusesWrites("frozen"), t.reopen, t.verifyAcked)
}

const (
	noClient  = skipped("it needs --write and --read")
	noRestart = skipped("it needs --restart")
)

// restart kills the driver and waits until it answers again.
func (t *trial) restart(ctx context.Context) error {
	return t.do(ctx, func(ctx context.Context) error {
		if err := t.Restart(ctx); err != nil {
			return fmt.Errorf("restart the driver: %w", err)
		}
		for {
			d, err := t.Driver.Describe(ctx)
			if err == nil {
				if d.Started == t.Started && d.Started != "" {
					return errors.New(
						"started is the same as before the crash, so the agent would not open the partitions again")
				}
				t.Description = d
				return nil
			}
			if wait(ctx, 20*time.Millisecond) != nil {
				return fmt.Errorf("it does not answer after its restart: %w", err)
			}
		}
	})
}

func crashFrozen(t *trial, ctx context.Context) error {
	if t.Restart == nil {
		return noRestart
	}
	return inOrder(ctx, t.halt, t.restart, t.refusesWrites("frozen"), t.halt, t.checkUnchanged, t.reopen)
}

func crashOpen(t *trial, ctx context.Context) error {
	if t.Restart == nil {
		return noRestart
	}
	if err := t.reopen(ctx); err != nil {
		return err
	}
	stop := t.load(ctx)
	err := t.restart(ctx)
	t.acked = append(t.acked, stop()...)
	if err != nil {
		return err
	}
	return inOrder(ctx, t.reopen, t.verifyAcked)
}

func killed(t *trial, ctx context.Context) error {
	if err := t.reopen(ctx); err != nil {
		return err
	}
	found, err := openfiles.Servers(t.p.Directory)
	if err != nil {
		return skipped(err.Error())
	}
	for _, s := range found {
		p, err := os.FindProcess(s.PID)
		if err == nil && s.PID > 0 {
			err = p.Kill()
		}
		if err != nil {
			return skipped(fmt.Sprintf("%s cannot be killed: %v", s, err))
		}
	}
	return t.do(ctx, func(ctx context.Context) error {
		for slices.ContainsFunc(found, openfiles.Process.Runs) {
			if err := wait(ctx, 10*time.Millisecond); err != nil {
				return err
			}
		}
		// Retry, as the agent does: the killed service's children may take a moment to exit.
		for {
			err := t.Driver.Open(ctx, t.p, false)
			if err == nil {
				return t.write(ctx)
			}
			if wait(ctx, 200*time.Millisecond) != nil {
				return err
			}
		}
	})
}
