package directory

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/host/fstree"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// syncFSInFreezeFrom is syncFSFrom for metadata. It is higher because clients are waiting, and a sync of the file
// system also waits for the writes of other partitions.
const syncFSInFreezeFrom = 2048

// Flush implements store.TreeStaging.
func (st *staging) Flush() error {
	var dirty []*stagedFile
	st.mu.Lock()
	for _, f := range st.mu.files {
		if f.dirty {
			dirty = append(dirty, f)
		}
	}
	st.mu.Unlock()
	err := errors.ErrUnsupported
	if len(dirty) >= syncFSFrom {
		err = fstree.SyncFS(st.handle)
	}
	if errors.Is(err, errors.ErrUnsupported) {
		for _, f := range dirty {
			if err := f.sync(); err != nil {
				return err
			}
		}
		return nil
	}
	if err != nil {
		// Any of the files may have lost writes.
		errs := []error{fmt.Errorf("sync the staged copy: %w", err)}
		for _, f := range dirty {
			errs = append(errs, f.truncate(0))
		}
		return errors.Join(errs[0], cmp.Or(errs[1:]...))
	}
	for _, f := range dirty {
		f.dirty = false
	}
	return nil
}

// Rehearse implements store.TreeStaging.
func (st *staging) Rehearse(ctx context.Context) error {
	t, err := st.readTree()
	if err != nil {
		return err
	}
	return blockIfUnsupported(fstree.Rehearse(ctx, filepath.Join(st.dir, "rehearsal"), t.Entries))
}

// readTree returns the staged listing, with the sockets among its entries.
func (st *staging) readTree() (*tree, error) {
	text, err := os.ReadFile(filepath.Join(st.dir, treeName))
	if err != nil {
		return nil, err
	}
	var t tree
	if err := json.Unmarshal(text, &t); err != nil {
		return nil, corrupt(treeName, err.Error())
	}
	t.Entries, t.Sockets = append(t.Entries, t.Sockets...), nil
	return &t, nil
}

// Finalize implements store.Staging. Invariant I5.
func (st *staging) Finalize(ctx context.Context, m store.Manifest) (cluster.Bytes, error) {
	if err := st.open(); err != nil {
		return 0, err
	}
	for _, f := range m.Files {
		if f.Size == 0 && st.file(f.Name) == nil {
			if err := st.Write(f.Name, 0, nil); err != nil {
				return 0, err
			}
		}
	}
	if err := cmp.Or(st.modify(), st.Flush()); err != nil {
		return 0, err
	}
	listed := map[string]bool{}
	total := int64(0)
	for _, f := range m.Files {
		listed[f.Name] = true
		n, err := st.file(f.Name).prove(ctx, f)
		total += n
		if err != nil {
			return cluster.Bytes(total), err
		}
	}
	for _, f := range st.sorted() {
		if !listed[f.name] {
			return cluster.Bytes(total), corrupt(f.name, "the source has no such file")
		}
	}
	t, err := st.applyTree(ctx)
	if err != nil {
		return cluster.Bytes(total), err
	}
	if t.Position != uint64(m.LEO) {
		return cluster.Bytes(total), corrupt(treeName, "it is of another freeze")
	}
	st.mu.Lock()
	st.mu.final = t
	st.mu.Unlock()
	return cluster.Bytes(total), nil
}

func (st *staging) FinalizeForced(context.Context, store.Manifest) (cluster.Offset, error) {
	return 0, cluster.Errorf(cluster.ReasonGate, "partition %s was copied while clients wrote to it, which proves nothing: only its source can hand it over", st.sl.p)
}

// applyTree makes the structure and metadata of the copy equal to the source's, durably.
func (st *staging) applyTree(ctx context.Context) (*tree, error) {
	t, err := st.readTree()
	if err != nil {
		return nil, err
	}
	st.mu.Lock()
	unlisted := len(st.mu.files) - 1
	st.mu.applied = true
	st.mu.Unlock()
	for _, e := range t.Entries {
		if !e.HasContent() {
			continue
		}
		if st.file(encodeName(string(e.Path))) == nil {
			return nil, corrupt(treeName, fmt.Sprintf("%q is not in the manifest", e.Path))
		}
		unlisted--
	}
	if unlisted != 0 {
		return nil, corrupt(treeName, "it does not list all files of the manifest")
	}
	if err := fstree.Apply(ctx, st.data(), t.Entries); err != nil {
		return nil, err
	}
	return t, st.syncMetadata(t.Entries)
}

func (st *staging) syncMetadata(entries []fstree.Entry) error {
	if len(entries) >= syncFSInFreezeFrom {
		if err := fstree.SyncFS(st.handle); !errors.Is(err, errors.ErrUnsupported) {
			return err
		}
	}
	for _, e := range slices.Backward(entries) {
		if e.Mode.IsDir() || e.HasContent() {
			if err := syncDir(filepath.Join(st.data(), string(e.Path))); err != nil {
				return err
			}
		}
	}
	return nil
}
