package directory

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"

	"github.com/naradctl/naradctl-plane/internal/destroy"
	"github.com/naradctl/naradctl-plane/internal/host/fstree"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// A staged file may be verified hours before the flip. Its stamp shows whether anything but the staging has changed it
// since. Damage that leaves the stamp alone, such as that of a failing disk, is not found this way.

// stampGuard holds the stamp that a staged file had after the staging last read or changed it.
type stampGuard struct {
	sync.Mutex
	// stamp is zero until the file is first verified, so that the initial copy needs no extra system calls.
	stamp stamp
	// changing counts the staging's own changes in progress.
	changing int
}

// revalidate reports whether another process has changed the file, and in that case discards the file's proof. A
// missing or resized file is emptied, to be fetched again. The move must not be changing the file concurrently.
func (f *stagedFile) revalidate() (changed bool, err error) {
	info, err := f.dir.Lstat(f.path)
	if fstree.Vanished(err) || err == nil && (!info.Mode.IsRegular() || info.Size != f.size) {
		return true, errors.Join(corrupt(f.name, "another process has removed it or changed its length"), f.reset())
	}
	if err != nil {
		return false, err
	}
	if changed = f.guard.stamp != (stamp{}) && f.guard.stamp != stampOf(info); changed {
		f.proven, f.dirty = nil, true
	}
	f.guard.stamp = stampOf(info)
	return changed, nil
}

// reset replaces whatever has the file's name with an empty file.
func (f *stagedFile) reset() error {
	f.size, f.digests, f.proven, f.dirty, f.guard.stamp = 0, nil, nil, true, stamp{}
	path := f.dir.Join(f.path)
	if err := destroy.RemoveAll(path, destroy.Scratch("a damaged staged file")); err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return err
	}
	return f.with(os.O_CREATE|os.O_RDWR, func(*os.File) error { return nil })
}

// guarded runs one of the staging's own changes, whose new stamp must not hide an earlier change from outside.
func (f *stagedFile) guarded(change func() error) error {
	g := &f.guard
	g.Lock()
	if g.changing == 0 && g.stamp != (stamp{}) {
		if _, err := f.revalidate(); err != nil {
			g.Unlock()
			return err
		}
	}
	g.changing++
	g.Unlock()
	err := change()
	g.Lock()
	defer g.Unlock()
	if g.changing--; g.changing == 0 && g.stamp != (stamp{}) {
		// After a failure the old stamp stays, which at worst has the file read again.
		if info, err := f.dir.Lstat(f.path); err == nil {
			g.stamp = stampOf(info)
		}
	}
	return err
}

// change runs a change to the contents of a file.
func (st *staging) change(f *stagedFile, change func() error) error {
	return f.guarded(func() error {
		if err := st.modify(f); err != nil {
			return err
		}
		return change()
	})
}

// newMirror returns a mirror whose changes do not count as coming from outside.
func (st *staging) newMirror() *fstree.Mirror {
	mirror := fstree.NewMirror(st.root)
	mirror.AnyLink = st.s.opts.hooks().NumericOwners() // the source decides; see keepsLinks
	mirror.Around = func(path string, change func() error) error {
		if f := st.file(encodeName(path)); f != nil {
			return f.guarded(change)
		}
		return change()
	}
	return mirror
}

// changedFromOutside returns the files that must be verified again. Single-block files are left to readInstalled, which
// rereads any that have changed. The freeze thus needs only one lstat per file.
func (st *staging) changedFromOutside(ctx context.Context, files []store.File) ([]store.File, error) {
	const filesPerTask = 256
	var mu sync.Mutex
	var changed []store.File
	err := fstree.Each(slices.Collect(slices.Chunk(files, filesPerTask)), func(files []store.File) error {
		for _, want := range files {
			if want.Size <= store.BlockSize && strings.HasPrefix(want.Name, filePrefix) {
				continue
			}
			f := st.file(want.Name)
			isChanged, err := f.revalidate()
			if err != nil {
				return err
			}
			if !isChanged {
				continue
			}
			// The change may have been to its metadata, which the mirror must then apply again.
			if err := st.modify(f); err != nil {
				return err
			}
			mu.Lock()
			changed = append(changed, want)
			mu.Unlock()
		}
		return ctx.Err()
	})
	return changed, err
}
