// Package memdisk is an in-memory disk for in-process tests of code that takes a vfs.FS. For separate processes, use
// package mounts.
//
// It models the Linux page cache. A failed sync is reported once and marks its pages clean: they stay readable, later
// syncs succeed without writing them, and a power cut loses them. Unsynced data survives a process restart, but not a
// later power cut.
//
// Directories behave as on a journaling file system: entries are durable after the next successful sync, and also after
// a process restart.
//
// It is deterministic and safe for concurrent use.
package memdisk

import (
	"bytes"
	"errors"
	"io"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// FS is the file system.
type FS struct {
	vfs.FS
	// Fail returns the error for each sync of a file; nil means no faults. Set it before the first use.
	Fail func(path string) error
	// Page is the page size, 4 KiB by default. Set it before the first use.
	Page int64

	mem *vfs.MemFS
	mu  sync.Mutex
	// inodes tracks pages that are readable but not on disk, in addition to the unsynced data that mem tracks.
	inodes map[string]*inode
}

// inode holds a file's pages whose cached content differs from the disk, by page number.
type inode struct{ unwritten map[int64]*page }

type page struct {
	// disk is the page's content on disk.
	disk []byte
	// dirty says that the next sync writes the page.
	dirty bool
}

// New makes a file system out of mem, which has to be crashable (vfs.NewCrashableMem).
func New(mem *vfs.MemFS) *FS {
	return &FS{FS: mem, Page: 4 << 10, mem: mem, inodes: map[string]*inode{}}
}

// next returns a file system with the same settings over mem.
func (f *FS) next(mem *vfs.MemFS) *FS {
	out := New(mem)
	out.Fail, out.Page = f.Fail, f.Page
	return out
}

// PowerCut returns the file system after a power cut. cut decides which unsynced writes survive; nil loses them all.
func (f *FS) PowerCut(cut func(*vfs.MemFS) *vfs.MemFS) *FS {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.next(f.onDisk(cut))
}

func (f *FS) onDisk(cut func(*vfs.MemFS) *vfs.MemFS) *vfs.MemFS {
	var out *vfs.MemFS
	if cut != nil {
		out = cut(f.mem)
	} else {
		out = f.mem.CrashClone(vfs.CrashCloneCfg{})
	}
	for path, in := range f.inodes {
		if err := in.revert(out, path, f.Page); err != nil {
			panic("power cut: " + err.Error())
		}
	}
	return settled(out)
}

// settled returns a copy in which all that was written counts as synced.
func settled(mem *vfs.MemFS) *vfs.MemFS {
	return mem.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 100, RNG: rand.New(rand.NewPCG(0, 0))})
}

// revert restores a file's pages to their content on disk.
func (in *inode) revert(mem *vfs.MemFS, path string, pageSize int64) error {
	size := int64(len(content(mem, path)))
	if size == 0 || len(in.unwritten) == 0 {
		return nil
	}
	w, err := mem.OpenReadWrite(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	for n, p := range in.unwritten {
		b := make([]byte, max(0, min(pageSize, size-n*pageSize)))
		copy(b, p.disk)
		if len(b) > 0 {
			_, err = w.WriteAt(b, n*pageSize)
		}
		if err != nil {
			break
		}
	}
	return errors.Join(err, w.Close())
}

// Restart returns the file system after a process kill. All writes are readable, and unsynced ones remain unsynced.
func (f *FS) Restart() *FS {
	f.mu.Lock()
	defer f.mu.Unlock()
	out, disk := f.next(settled(f.mem)), f.onDisk(nil)
	for path, in := range f.inodes {
		out.inodes[path] = &inode{unwritten: maps.Clone(in.unwritten)}
	}
	for _, path := range files(f.mem, "/") {
		out.inode(path).recordUnwritten(content(f.mem, path), content(disk, path), int(f.Page), true)
	}
	return out
}

// recordUnwritten records the pages whose cached content differs from the disk.
func (in *inode) recordUnwritten(now, disk []byte, pageSize int, dirty bool) {
	for at := 0; at < len(now); at += pageSize {
		n := int64(at / pageSize)
		have := disk[min(at, len(disk)):min(at+pageSize, len(disk))]
		if bytes.Equal(now[at:min(at+pageSize, len(now))], have) {
			continue
		}
		if p := in.unwritten[n]; p != nil {
			in.unwritten[n] = &page{p.disk, p.dirty && dirty}
		} else {
			in.unwritten[n] = &page{slices.Clone(have), dirty}
		}
	}
}

// files lists all files below dir.
func files(mem *vfs.MemFS, dir string) []string {
	names, err := mem.List(dir)
	if err != nil {
		return nil
	}
	var out []string
	for _, name := range names {
		path := mem.PathJoin(dir, name)
		if fi, err := mem.Stat(path); err == nil && fi.IsDir() {
			out = append(out, files(mem, path)...)
		} else if err == nil {
			out = append(out, path)
		}
	}
	return out
}

func content(mem *vfs.MemFS, path string) []byte {
	r, err := mem.Open(path)
	if err != nil {
		return nil
	}
	b, _ := io.ReadAll(r)
	_ = r.Close()
	return b
}

func clean(path string) string { return "/" + strings.Trim(path, "/") }

// inode returns a path's file. The caller holds mu.
func (f *FS) inode(path string) *inode {
	path = clean(path)
	in := f.inodes[path]
	if in == nil {
		in = &inode{unwritten: map[int64]*page{}}
		f.inodes[path] = in
	}
	return in
}

// forget drops a path and what is below it. The caller holds mu.
func (f *FS) forget(path string) {
	maps.DeleteFunc(f.inodes, func(p string, _ *inode) bool { return within(p, clean(path)) })
}

func within(path, dir string) bool { return path == dir || strings.HasPrefix(path, dir+"/") }

// Create implements vfs.FS.
func (f *FS) Create(path string, c vfs.DiskWriteCategory) (vfs.File, error) {
	f.mu.Lock()
	f.forget(path)
	f.mu.Unlock()
	return f.wrap(path)(f.FS.Create(path, c))
}

// OpenReadWrite implements vfs.FS.
func (f *FS) OpenReadWrite(path string, c vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	return f.wrap(path)(f.FS.OpenReadWrite(path, c, opts...))
}

// ReuseForWrite implements vfs.FS.
func (f *FS) ReuseForWrite(from, to string, c vfs.DiskWriteCategory) (vfs.File, error) {
	if err := f.Rename(from, to); err != nil {
		return nil, err
	}
	return f.OpenReadWrite(to, c)
}

// Rename implements vfs.FS.
func (f *FS) Rename(from, to string) error {
	if err := f.FS.Rename(from, to); err != nil {
		return err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	from, to = clean(from), clean(to)
	f.forget(to)
	for path, in := range maps.Clone(f.inodes) {
		if within(path, from) {
			delete(f.inodes, path)
			f.inodes[to+path[len(from):]] = in
		}
	}
	return nil
}

// Remove implements vfs.FS.
func (f *FS) Remove(path string) error {
	if err := f.FS.Remove(path); err != nil {
		return err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.forget(path)
	return nil
}

// RemoveAll implements vfs.FS.
func (f *FS) RemoveAll(path string) error {
	if err := f.FS.RemoveAll(path); err != nil {
		return err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.forget(path)
	return nil
}

func (f *FS) wrap(path string) func(vfs.File, error) (vfs.File, error) {
	return func(file vfs.File, err error) (vfs.File, error) {
		if err != nil {
			return nil, err
		}
		f.mu.Lock()
		defer f.mu.Unlock()
		return &File{File: file, fs: f, path: clean(path), in: f.inode(path)}, nil
	}
}

// File is a file that is open for writing.
type File struct {
	vfs.File
	fs   *FS
	path string
	in   *inode
	at   int64
}

// wrote makes pages dirty.
func (f *File) wrote(at int64, n int) {
	f.fs.mu.Lock()
	defer f.fs.mu.Unlock()
	for p := at / f.fs.Page; n > 0 && p <= (at+int64(n)-1)/f.fs.Page; p++ {
		if b := f.in.unwritten[p]; b != nil {
			b.dirty = true
		}
	}
}

// Write implements vfs.File.
func (f *File) Write(b []byte) (int, error) {
	n, err := f.File.Write(b)
	f.wrote(f.at, n)
	f.at += int64(n)
	return n, err
}

// WriteAt implements vfs.File.
func (f *File) WriteAt(b []byte, at int64) (int, error) {
	n, err := f.File.WriteAt(b, at)
	f.wrote(at, n)
	return n, err
}

// Sync implements vfs.File.
func (f *File) Sync() error { return f.sync(f.File.Sync) }

// SyncData implements vfs.File.
func (f *File) SyncData() error { return f.sync(f.File.SyncData) }

func (f *File) sync(do func() error) error {
	if f.fs.Fail != nil {
		if err := f.fs.Fail(f.path); err != nil {
			f.Lose()
			return err
		}
	}
	if err := do(); err != nil {
		return err
	}
	f.fs.mu.Lock()
	defer f.fs.mu.Unlock()
	maps.DeleteFunc(f.in.unwritten, func(_ int64, p *page) bool { return p.dirty })
	return nil
}

// Lose applies the effect of a failed sync: the file's dirty pages are marked clean without being written.
func (f *File) Lose() {
	f.fs.mu.Lock()
	defer f.fs.mu.Unlock()
	path := f.path
	for p, in := range f.fs.inodes { // it may have been renamed
		if in == f.in {
			path = p
		}
	}
	f.in.recordUnwritten(content(f.fs.mem, path), content(f.fs.onDisk(nil), path), int(f.fs.Page), false)
}
