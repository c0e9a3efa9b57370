package directory

import (
	"errors"
	"fmt"
	"os"
	"syscall"

	"github.com/dustin/go-humanize"

	"github.com/naradctl/naradctl-plane/internal/destroy"
	"github.com/naradctl/naradctl-plane/internal/host/diskspace"
	"github.com/naradctl/naradctl-plane/internal/host/fstree"
	"github.com/naradctl/naradctl-plane/internal/host/mounts"
)

// The copy writes no zeros, so the space that a service has reserved, such as a journal or ballast, is allocated
// separately. Otherwise a write into it could fail on a full disk.

// ordinaryAllocation describes a file that occupies space for its whole length.
var ordinaryAllocation fstree.Allocation

// allocate gives the staged files the space that they occupy on the source, and returns the paths that the caller must
// sync. Before the freeze it skips the files that are being written.
func (st *staging) allocate(t tree) (unsynced []string, _ error) {
	if t.Scope == nil || !t.Scope.Allocations {
		return nil, nil
	}
	for f, want := range st.unallocated(t) {
		changed, err := st.allocateFile(f, want)
		if err != nil {
			return nil, err
		}
		if f.allocation = &want; changed {
			unsynced = append(unsynced, f.path)
		}
	}
	return unsynced, nil
}

// unallocated returns the files that are not known to have their entry's allocation. Clients are waiting during the
// freeze, so unchanged ordinary files are not looked up.
func (st *staging) unallocated(t tree) map[*stagedFile]fstree.Allocation {
	found := map[*stagedFile]fstree.Allocation{}
	check := func(f *stagedFile, e *fstree.Entry) {
		if f != nil && e.HasContent() && !e.ModTime.IsZero() && (f.allocation == nil || *f.allocation != e.Allocation) {
			found[f] = e.Allocation
		}
	}
	for i := range t.Entries {
		if e := &t.Entries[i]; e.Allocation != "" {
			check(st.file(encodeName(string(e.Path))), e)
		}
	}
	st.mu.Lock()
	defer st.mu.Unlock()
	for _, f := range st.mu.files {
		if f.dir != st.root || f.allocation != nil && *f.allocation == "" {
			continue
		}
		if i, ok := fstree.Order.Find(t.Entries, fstree.Name(f.path)); ok {
			check(f, &t.Entries[i])
		}
	}
	return found
}

func (st *staging) allocateFile(f *stagedFile, want fstree.Allocation) (changed bool, _ error) {
	info, err := f.dir.Lstat(f.path)
	ranges := want.Ranges(f.size)
	if err != nil || len(ranges) == 0 || want == "" && info.Allocated == f.size {
		return false, nil // the verification reports a missing file
	}
	missing := -(info.Allocated + info.Excess)
	for _, r := range ranges {
		missing += r.To - r.From
	}
	err = st.change(f, func() error {
		file, err := f.dir.OpenFile(f.path, os.O_RDWR)
		if err != nil {
			return err
		}
		// After one fallocate, Btrfs never compresses the file again.
		if mounts.BtrfsCompresses(file) {
			return file.Close()
		}
		// A failed fallocate keeps what it got, which would fill the disk for the other services.
		if space, err := diskspace.Measure(st.data()); err == nil && missing > int64(space.Free) {
			return errors.Join(fmt.Errorf("reserve another %s for %q, as on the source: %w",
				humanize.IBytes(uint64(missing)), f.path, syscall.ENOSPC), file.Close())
		}
		// Invariant I5: the file's contents are already verified, and are not read again, so only holes are touched.
		ranges = fstree.Unallocated(file, f.size, ranges)
		changed = len(ranges) > 0
		for i := 0; i < len(ranges) && err == nil; i++ {
			err = destroy.Allocate(file, ranges[i].From, ranges[i].To)
		}
		if errors.Is(err, errors.ErrUnsupported) {
			err = nil
		}
		return errors.Join(err, file.Close())
	})
	return changed, err
}
