package memdisk

import (
	"slices"
	"sync"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Failing adds unreadable sectors to a file system. It has no page cache, so a read fails only if it touches one of
// them. mounts.Failing is the real thing.
type Failing struct {
	vfs.FS
	mu     sync.Mutex
	bad    map[string][][2]int64 // the first byte and the end of each range, by path
	failed int
}

// NewFailing wraps fs, without any bad sectors.
func NewFailing(fs vfs.FS) *Failing { return &Failing{FS: fs, bad: map[string][][2]int64{}} }

// Spoil makes n bytes of a file unreadable, until another file is renamed to its path.
func (f *Failing) Spoil(path string, at, n int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.bad[path] = append(f.bad[path], [2]int64{at, at + n})
}

// Heal makes every sector readable again.
func (f *Failing) Heal() {
	f.mu.Lock()
	defer f.mu.Unlock()
	clear(f.bad)
}

// FailedReads returns the number of reads that have failed.
func (f *Failing) FailedReads() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.failed
}

// Rename implements vfs.FS. The bad sectors follow a file or a directory.
func (f *Failing) Rename(from, to string) error {
	if err := f.FS.Rename(from, to); err != nil {
		return err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	bad := map[string][][2]int64{}
	for path, ranges := range f.bad {
		if within(path, from) {
			bad[to+path[len(from):]] = ranges
		} else if path != to {
			bad[path] = ranges
		}
	}
	f.bad = bad
	return nil
}

// Open implements vfs.FS.
func (f *Failing) Open(path string, opts ...vfs.OpenOption) (vfs.File, error) {
	file, err := f.FS.Open(path, opts...)
	if err != nil {
		return nil, err
	}
	return &failingFile{File: file, fs: f, path: path}, nil
}

// OpenReadWrite implements vfs.FS.
func (f *Failing) OpenReadWrite(path string, c vfs.DiskWriteCategory, opts ...vfs.OpenOption) (vfs.File, error) {
	file, err := f.FS.OpenReadWrite(path, c, opts...)
	if err != nil {
		return nil, err
	}
	return &failingFile{File: file, fs: f, path: path}, nil
}

type failingFile struct {
	vfs.File
	fs   *Failing
	path string
	at   int64
}

// Read implements io.Reader.
func (f *failingFile) Read(b []byte) (int, error) {
	n, err := f.ReadAt(b, f.at)
	f.at += int64(n)
	return n, err
}

// ReadAt implements io.ReaderAt.
func (f *failingFile) ReadAt(b []byte, at int64) (int, error) {
	f.fs.mu.Lock()
	defer f.fs.mu.Unlock()
	if slices.ContainsFunc(f.fs.bad[f.path], func(r [2]int64) bool { return at < r[1] && r[0] < at+int64(len(b)) }) {
		f.fs.failed++
		return 0, syscall.EIO
	}
	return f.File.ReadAt(b, at)
}
