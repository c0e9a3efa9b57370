package drivertest

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"
)

const (
	// patternWrites is enough writes to trigger periodic maintenance, such as SQLite's checkpoint after 1,000 pages.
	patternWrites = 1100
	// patternBatch is the most writes per client between two observations.
	patternBatch = 16
	// maxGrowths is how often a new sealed file may be seen to grow. An LSM tree writes each table under its final
	// name, and the agent reads a sealed file again if the size has changed. A file that keeps growing is a log.
	maxGrowths = 4
)

// patternWatch compares the sealed and appended files of one directory with their previous contents.
type patternWatch struct {
	t    *trial
	seen map[string]fileState
}

type fileState struct {
	info   fs.FileInfo
	digest uint64
	// growths counts the observations in which a sealed file had grown. A freeze sets the count to maxGrowths.
	growths int
}

// observe returns an error if a file has changed in a way that its pattern forbids.
func (w *patternWatch) observe(context.Context) error {
	files := w.t.files
	return walk(w.t.p.Directory, files, func(name string, info fs.FileInfo) error {
		if !info.Mode().IsRegular() || !files.IsSealed(name) && !files.IsAppended(name) {
			return nil
		}
		old, known := w.seen[name]
		now, prefix, err := readState(filepath.Join(w.t.p.Directory, name), old)
		now.growths = old.growths
		switch {
		case errors.Is(err, fs.ErrNotExist):
			return nil
		case err != nil:
			return err
		case known && files.IsSealed(name) && now.digest != old.digest:
			if now.growths++; prefix != old.digest || now.growths > maxGrowths {
				return fmt.Errorf("%s matches a sealed pattern, but has changed", name)
			}
		case known && os.SameFile(old.info, now.info) && prefix != old.digest:
			return fmt.Errorf("%s matches an appended pattern, but was overwritten or truncated", name)
		}
		w.seen[name] = now
		return nil
	})
}

// freeze freezes the partition, after which every sealed file must be complete.
func (w *patternWatch) freeze(ctx context.Context) error {
	err := inOrder(ctx, w.t.halt, w.observe)
	for name, state := range w.seen {
		state.growths = maxGrowths
		w.seen[name] = state
	}
	return err
}

// readState returns a file's current state. prefix is the digest of as many leading bytes as the file had in old, which
// shows whether the file was only appended to.
func readState(path string, old fileState) (now fileState, prefix uint64, err error) {
	f, err := os.Open(path)
	if err != nil {
		return now, 0, err
	}
	defer f.Close()
	if now.info, err = f.Stat(); err != nil {
		return now, 0, err
	}
	content, h := io.LimitReader(f, now.info.Size()), fnv.New64a()
	if old.info != nil {
		if _, err := io.Copy(h, io.LimitReader(content, old.info.Size())); err != nil {
			return now, 0, err
		}
	}
	prefix = h.Sum64()
	_, err = io.Copy(h, content)
	now.digest = h.Sum64()
	return now, prefix, err
}

// patternsHold observes the files after every state change and during a long run of writes.
func patternsHold(t *trial, ctx context.Context) error {
	if len(t.files.Sealed)+len(t.files.Appended) == 0 {
		return nil
	}
	if t.Write == nil {
		return noClient
	}
	// Agents keep digests after a hold has expired, so the patterns must be true without one.
	release := func(ctx context.Context) error {
		return t.do(ctx, func(ctx context.Context) error {
			_, err := t.Driver.Files(ctx, t.p, 0)
			return err
		})
	}
	w := &patternWatch{t: t, seen: map[string]fileState{}}
	for _, step := range []func(context.Context) error{
		release, t.reopen, t.write, t.write, w.freeze, t.reopen, w.writeMany, w.freeze, t.reopen, t.write,
		t.close, t.reopen,
	} {
		if err := inOrder(ctx, step, w.observe); err != nil {
			return errors.Join(err, t.reopen(ctx))
		}
	}
	return nil
}

// writeMany writes patternWrites keys in growing batches, or as many as a slow client manages within Patience.
func (w *patternWatch) writeMany(ctx context.Context) error {
	deadline := time.Now().Add(w.t.Patience)
	for done, batch := 0, 1; done < patternWrites && time.Now().Before(deadline); batch = min(batch+1, patternBatch) {
		errs := make([]error, writers)
		var wg sync.WaitGroup
		for i := range errs {
			prefix := w.t.newKey()
			wg.Go(func() {
				for n := 0; n < batch && errs[i] == nil; n++ {
					errs[i] = w.t.writeKey(ctx, fmt.Sprintf("%s_%d", prefix, n))
				}
			})
		}
		wg.Wait()
		// Some stores reject concurrent writers.
		if !slices.Contains(errs, nil) {
			if err := w.t.write(ctx); err != nil {
				return err
			}
		}
		if err := w.observe(ctx); err != nil {
			return err
		}
		done += writers * batch
	}
	return nil
}
