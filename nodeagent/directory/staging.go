package directory

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// staging implements store.Staging. Files lie below data as they will be; the tree lies beside it.
type staging struct {
	s    *Store
	sl   *slot
	move cluster.MoveID
	dir  string

	mu struct {
		sync.Mutex
		files map[string]*stagedFile
		final *tree // what Finalize has proven
	}
	closed bool
}

func staged(move cluster.MoveID) spot { return spot{store.Staged, store.Identity(move)} }

// stagedFile is one file. Calls for one file come one after the other.
type stagedFile struct {
	name, path string
	file       *os.File // while it is written
	size       int64
	digests    store.Digests
	// proven are the blocks that were read back after a sync, as they are.
	proven []bool
}

// touched takes back what was proven of bytes that are written.
func (f *stagedFile) touched(off, n int64) {
	for i := off / store.BlockSize; i*store.BlockSize < off+n && i < int64(len(f.proven)); i++ {
		f.proven[i] = false
	}
}

func (s *Store) Stage(ctx context.Context, p cluster.PartitionID, move cluster.MoveID) (store.Staging, error) {
	sl := s.locked(p)
	defer sl.structure.Unlock()
	sl.view.Lock()
	held := sl.view.held[move]
	sl.view.Unlock()
	if held {
		return nil, cluster.Errorf(cluster.ReasonBlocked, "partition %s: the staging of move %d is in use", p, move)
	}
	if err := s.retireStandby(sl); err != nil {
		return nil, fmt.Errorf("stage partition %s: %w", p, err)
	}
	st := &staging{s: s, sl: sl, move: move, dir: s.dir(p, staged(move))}
	st.mu.files = map[string]*stagedFile{}
	if err := st.load(ctx); err != nil {
		return nil, fmt.Errorf("stage partition %s: %w", p, err)
	}
	sl.view.Lock()
	defer sl.view.Unlock()
	sl.view.held[move] = true
	if sl.view.copies[staged(move)] == nil {
		sl.view.copies[staged(move)] = &shown{record: record{Identity: store.Identity(move)}}
	}
	return st, nil
}

// load measures what is there from disk.
func (st *staging) load(ctx context.Context) error {
	if err := filesIn(st.dir).bringBack(); err != nil {
		return err
	}
	if err := errors.Join(makeDir(st.dir), os.MkdirAll(filepath.Join(st.dir, dataName), 0o700)); err != nil {
		return err
	}
	if err := errors.Join(syncDir(st.dir), syncDir(filepath.Dir(st.dir))); err != nil {
		return err
	}
	measure := func(name, path string, size int64) error {
		f := &stagedFile{name: name, path: path, size: size}
		in, err := os.Open(path)
		if err != nil {
			return err
		}
		defer in.Close()
		if err := f.digests.AddFrom(in, 0, size); err != nil {
			return err
		}
		st.mu.files[name] = f
		return ctx.Err()
	}
	data := filepath.Join(st.dir, dataName)
	err := walk(data, driver.Files{}, func(path string, info fs.FileInfo) error {
		switch {
		case info.Mode().IsRegular():
			return measure(encodeName(path), filepath.Join(data, path), info.Size())
		case info.Mode()&fs.ModeSymlink != 0:
			return os.Remove(filepath.Join(data, path)) // Finalize makes it again
		}
		return nil
	})
	if err != nil {
		return err
	}
	if info, err := os.Stat(filepath.Join(st.dir, treeName)); err == nil {
		return measure(treeName, filepath.Join(st.dir, treeName), info.Size())
	}
	return nil
}

func (st *staging) file(name string) *stagedFile {
	st.mu.Lock()
	defer st.mu.Unlock()
	return st.mu.files[name]
}

func (st *staging) open() error {
	if st.closed {
		return cluster.Errorf(cluster.ReasonBug, "partition %s: the staging of move %d is closed", st.sl.p, st.move)
	}
	return nil
}

func (st *staging) changed() {
	st.mu.Lock()
	defer st.mu.Unlock()
	st.mu.final = nil
}

func (st *staging) sorted() []*stagedFile {
	st.mu.Lock()
	defer st.mu.Unlock()
	return slices.SortedFunc(maps.Values(st.mu.files), func(a, b *stagedFile) int { return cmp.Compare(a.name, b.name) })
}

// size is what the files have.
func (st *staging) size() (n cluster.Bytes) {
	st.mu.Lock()
	defer st.mu.Unlock()
	for _, f := range st.mu.files {
		n += cluster.Bytes(f.size)
	}
	return n
}

func (f *stagedFile) describe() store.File {
	return store.File{Name: f.name, Size: cluster.Bytes(f.size), Blocks: f.digests.Blocks()}
}

func (st *staging) Files() []store.File {
	var out []store.File
	for _, f := range st.sorted() {
		out = append(out, f.describe())
	}
	return out
}

func (st *staging) File(name string) (store.File, bool) {
	f := st.file(name)
	if f == nil {
		return store.File{}, false
	}
	return f.describe(), true
}

func (st *staging) pathOf(name string) (string, error) {
	if name == treeName {
		return filepath.Join(st.dir, treeName), nil
	}
	path, err := decodeName(name)
	return filepath.Join(st.dir, dataName, path), err
}

var zeros [64 << 10]byte

func (st *staging) Write(name string, off int64, data []byte) error {
	if err := st.open(); err != nil {
		return err
	}
	f := st.file(name)
	if f == nil {
		path, err := st.pathOf(name)
		if err != nil {
			return err
		}
		f = &stagedFile{name: name, path: path}
	}
	if off != f.size {
		return cluster.Invalid("offset", "file %s has %d bytes, can't be written at %d", name, f.size, off)
	}
	st.changed()
	if f.file == nil {
		if err := os.MkdirAll(filepath.Dir(f.path), 0o700); err != nil {
			return err
		}
		if err := f.openFile(); err != nil {
			return err
		}
		st.mu.Lock()
		st.mu.files[name] = f
		st.mu.Unlock()
	}
	if err := writeSparse(f.file, off, data); err != nil {
		// What the file has now is known only to the disk.
		return errors.Join(fmt.Errorf("stage file %s: %w", name, err), st.cut(f, off))
	}
	f.touched(off, int64(len(data)))
	f.digests.Add(data)
	f.size += int64(len(data))
	return nil
}

// Patch implements store.Patching. The pieces of a block come one after the other; its digest counts when the last one is there.
func (st *staging) Patch(name string, off int64, data []byte) error {
	if err := st.open(); err != nil {
		return err
	}
	f := st.file(name)
	if f == nil || off < 0 || off+int64(len(data)) > f.size {
		return cluster.Invalid("offset", "file %s does not have %d bytes at %d", name, len(data), off)
	}
	st.changed()
	if err := f.openFile(); err != nil {
		return err
	}
	f.touched(off, int64(len(data)))
	if _, err := f.file.WriteAt(data, off); err != nil {
		return errors.Join(fmt.Errorf("stage file %s: %w", name, err), st.cut(f, off/store.BlockSize*store.BlockSize))
	}
	return f.digests.ReadAgain(f.file, off, off+int64(len(data)), f.size)
}

func (f *stagedFile) openFile() (err error) {
	if f.file == nil {
		f.file, err = os.OpenFile(f.path, os.O_CREATE|os.O_RDWR, 0o600)
	}
	return err
}

// writeSparse leaves holes where there are only zeros, so that a sparse file stays one.
func writeSparse(f *os.File, off int64, data []byte) error {
	for len(data) > 0 {
		n := min(len(data), len(zeros))
		part, at := data[:n], off
		data, off = data[n:], off+int64(n)
		var err error
		if bytes.Equal(part, zeros[:n]) {
			err = f.Truncate(at + int64(n))
		} else {
			_, err = f.WriteAt(part, at)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (st *staging) Hurry(bool) {}

func (st *staging) Yields() bool { return false }

func (st *staging) Truncate(name string, size int64) error {
	if err := st.open(); err != nil {
		return err
	}
	f := st.file(name)
	if f == nil {
		return cluster.NotFound("file %s is not staged", name)
	}
	if size < 0 || size > f.size {
		return cluster.Invalid("size", "file %s has %d bytes, can't be cut to %d", name, f.size, size)
	}
	st.changed()
	return st.cut(f, size)
}

// cut makes a file end at size, and its digests with it.
func (st *staging) cut(f *stagedFile, size int64) error {
	if err := errors.Join(f.close(), os.Truncate(f.path, size)); err != nil {
		return err
	}
	from := size / store.BlockSize * store.BlockSize
	d := store.DigestsAfter(f.digests.Blocks()[:from/store.BlockSize])
	in, err := os.Open(f.path)
	if err != nil {
		return err
	}
	defer in.Close()
	if err := d.AddFrom(in, from, size); err != nil {
		return err
	}
	f.digests, f.size = d, size
	f.proven = f.proven[:min(int64(len(f.proven)), from/store.BlockSize)]
	return nil
}

func (f *stagedFile) close() error {
	if f.file == nil {
		return nil
	}
	err := f.file.Close()
	f.file = nil
	return err
}

func (st *staging) Remove(name string) error {
	if err := st.open(); err != nil {
		return err
	}
	f := st.file(name)
	if f == nil {
		return nil
	}
	st.changed()
	if err := errors.Join(f.close(), os.Remove(f.path)); err != nil {
		return fmt.Errorf("remove staged file %s: %w", name, err)
	}
	st.mu.Lock()
	defer st.mu.Unlock()
	delete(st.mu.files, name)
	return nil
}

func (st *staging) SyncAndCompare(ctx context.Context, want store.File) error {
	if err := st.open(); err != nil {
		return err
	}
	_, err := st.prove(ctx, want)
	return err
}

// prove syncs a file and reads back what was not yet found equal to the source's.
func (st *staging) prove(ctx context.Context, want store.File) (read int64, err error) {
	f := st.file(want.Name)
	if f == nil || f.size != int64(want.Size) {
		return 0, corrupt(want.Name, "it has another length than at the source")
	}
	if int64(len(want.Blocks)) != (f.size+store.BlockSize-1)/store.BlockSize {
		return 0, corrupt(want.Name, "the source has not said what is in it")
	}
	todo := false
	for i := range want.Blocks {
		todo = todo || i >= len(f.proven) || !f.proven[i]
		if f.digests.Block(i) != want.Blocks[i] {
			return 0, corrupt(want.Name, fmt.Sprintf("block %d differs from the source's", i))
		}
	}
	if !todo {
		return 0, nil
	}
	if err := f.close(); err != nil {
		return 0, st.lost(f, err)
	}
	file, err := os.OpenFile(f.path, os.O_RDWR, 0)
	if err != nil {
		return 0, err
	}
	defer file.Close()
	if err := file.Sync(); err != nil {
		return 0, st.lost(f, err)
	}
	f.proven = append(f.proven, make([]bool, len(want.Blocks)-len(f.proven))...)
	for i := range want.Blocks {
		if f.proven[i] {
			continue
		}
		at := int64(i) * store.BlockSize
		end := min(at+store.BlockSize, f.size)
		if err := errors.Join(ctx.Err(), f.digests.ReadAgain(file, at, end, f.size)); err != nil {
			return read, err
		}
		read += end - at
		if f.digests.Block(i) != want.Blocks[i] {
			return read, corrupt(want.Name, fmt.Sprintf("block %d was not written as it came", i))
		}
		f.proven[i] = true
	}
	return read, nil
}

// lost is for a disk that could not take all of f. A second sync would succeed without the rest being there, so all is copied again.
func (st *staging) lost(f *stagedFile, err error) error {
	return errors.Join(fmt.Errorf("sync staged file %s: %w", f.name, err), st.cut(f, 0))
}

func corrupt(name, why string) error {
	return cluster.Errorf(cluster.ReasonCorrupt, "staged file %s: %s", name, why)
}

// Finalize implements store.Staging. Invariant I5.
func (st *staging) Finalize(ctx context.Context, m store.Manifest) (cluster.Bytes, error) {
	if err := st.open(); err != nil {
		return 0, err
	}
	listed := map[string]bool{}
	total := int64(0)
	for _, f := range m.Files {
		listed[f.Name] = true
		if f.Size == 0 && st.file(f.Name) == nil {
			// There was nothing to copy.
			if err := st.Write(f.Name, 0, nil); err != nil {
				return 0, err
			}
		}
		n, err := st.prove(ctx, f)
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
	t, err := st.plant()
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

// plant gives files and directories what the source's have beside their contents.
func (st *staging) plant() (*tree, error) {
	text, err := os.ReadFile(filepath.Join(st.dir, treeName))
	if err != nil {
		return nil, err
	}
	var t tree
	if err := json.Unmarshal(text, &t); err != nil {
		return nil, corrupt(treeName, err.Error())
	}
	data := filepath.Join(st.dir, dataName)
	var dirs []string
	for _, e := range t.Entries {
		if !filepath.IsLocal(e.Path) || e.Link != "" && (filepath.IsAbs(e.Link) || !filepath.IsLocal(filepath.Join(filepath.Dir(e.Path), e.Link))) {
			return nil, corrupt(treeName, fmt.Sprintf("%q leads outside", e.Path))
		}
		path := filepath.Join(data, e.Path)
		switch {
		case e.Mode.IsDir():
			if err := os.MkdirAll(path, 0o700); err != nil {
				return nil, err
			}
			dirs = append(dirs, path)
		case e.Mode&fs.ModeSymlink != 0:
			if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return nil, err
			}
			if err := os.Symlink(e.Link, path); err != nil {
				return nil, err
			}
		case !e.Mode.IsRegular() || st.file(encodeName(e.Path)) == nil:
			return nil, corrupt(treeName, fmt.Sprintf("%q is not among the files", e.Path))
		}
	}
	// From the inside out, since a mode may take the right to go on.
	for _, e := range slices.Backward(t.Entries) {
		path := filepath.Join(data, e.Path)
		if err := setOwner(path, e); err != nil {
			return nil, err
		}
		if e.Mode&fs.ModeSymlink == 0 {
			if err := os.Chmod(path, e.Mode.Perm()); err != nil {
				return nil, err
			}
		}
	}
	for _, dir := range slices.Backward(dirs) {
		if err := syncDir(dir); err != nil {
			return nil, err
		}
	}
	return &t, nil
}

func (st *staging) FinalizeForced(context.Context, store.Manifest) (cluster.Offset, error) {
	return 0, cluster.Errorf(cluster.ReasonGate, "partition %s was copied while clients wrote to it, which proves nothing: only its source can hand it over", st.sl.p)
}

func (st *staging) Close() error {
	if st.closed {
		return nil
	}
	st.closed = true
	var errs []error
	for _, f := range st.sorted() {
		errs = append(errs, f.close())
	}
	bytes := st.size()
	st.sl.view.Lock()
	defer st.sl.view.Unlock()
	delete(st.sl.view.held, st.move)
	if c := st.sl.view.copies[staged(st.move)]; c != nil {
		st.sl.view.copies[staged(st.move)] = &shown{c.record, bytes}
	}
	return errors.Join(errs...)
}
