// Package blockread reads files from a disk that has unreadable blocks.
//
// The kernel reads ahead, and caches files in folios of up to 2 MiB that fail as a whole, so one bad sector fails the
// buffered reads of many intact ones. After the first error, a file is therefore read directly, and each failure is
// narrowed down to its sectors. A failed read takes a disk seconds and wears it further, so those sectors are
// remembered until the file changes or the caller retries them.
//
// The package writes nothing, and does not decide whether data is lost.
package blockread

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
)

const (
	// maxFiles bounds the number of remembered files, because the entries of deleted files stay.
	maxFiles = 4096

	// RetryIfDue waits firstRetry after the first error, and then retryFactor times as long as before.
	firstRetry  = 5 * time.Second
	retryFactor = 4
	maxRetry    = 24 * time.Hour
)

// Error reports unreadable bytes. The read has returned all bytes before them.
type Error struct {
	Path string
	Range
}

func (e *Error) Error() string {
	return fmt.Sprintf("read %s: bytes %d-%d: %v", e.Path, e.From, e.To-1, syscall.EIO)
}

// Unwrap returns EIO.
func (e *Error) Unwrap() error { return syscall.EIO }

// isMediaError reports whether the disk could not return the data. A direct read passes on the block layer's errors for
// a bad sector and for a failed integrity check, which the page cache turns into EIO.
func isMediaError(err error) bool {
	return errors.Is(err, syscall.EIO) || errors.Is(err, syscall.ENODATA) || errors.Is(err, syscall.EILSEQ)
}

// FS is a file system whose Open returns files with a ReadAt that fails only for unreadable sectors, with an *Error.
// It is safe for concurrent use.
type FS struct {
	vfs.FS
	// anyFailed keeps the reads of a healthy disk away from mu.
	anyFailed atomic.Bool
	mu        sync.Mutex
	failed    map[string]*failures // by path
}

// New wraps fs.
func New(fs vfs.FS) *FS { return &FS{FS: fs, failed: map[string]*failures{}} }

// Unwrap implements vfs.FS.
func (fs *FS) Unwrap() vfs.FS { return fs.FS }

// Open implements vfs.FS.
func (fs *FS) Open(path string, opts ...vfs.OpenOption) (vfs.File, error) {
	f, err := fs.FS.Open(path, opts...)
	if err != nil {
		return nil, err
	}
	return &file{File: f, fs: fs, path: path}, nil
}

// failures describes a file of which a read has failed.
type failures struct {
	// size and modified identify the file's contents. A write may have made the disk reallocate a bad sector.
	size     int64
	modified time.Time

	// Direct reads hold mu, so that concurrent readers do not each try the same bad block.
	mu       sync.Mutex
	bad      Ranges
	tried    time.Time
	interval time.Duration
}

// HasFailed reports whether a failed read of the path is remembered.
func (fs *FS) HasFailed(path string) bool { return fs.lookup(path) != nil }

func (fs *FS) lookup(path string) *failures {
	if !fs.anyFailed.Load() {
		return nil
	}
	fs.mu.Lock()
	defer fs.mu.Unlock()
	return fs.failed[path]
}

// remember returns the entry of a file with the given contents, which it creates if necessary.
func (fs *FS) remember(path string, info vfs.FileInfo) *failures {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	if known := fs.failed[path]; known != nil && known.describes(info) {
		return known
	}
	for other := range fs.failed {
		if len(fs.failed) < maxFiles {
			break
		}
		delete(fs.failed, other)
	}
	known := &failures{size: info.Size(), modified: info.ModTime(), tried: time.Now(), interval: firstRetry}
	fs.failed[path] = known
	fs.anyFailed.Store(true)
	return known
}

func (fs *FS) forget(path string, known *failures) {
	fs.mu.Lock()
	defer fs.mu.Unlock()
	if fs.failed[path] == known {
		delete(fs.failed, path)
	}
}

func (k *failures) describes(info vfs.FileInfo) bool {
	return k.size == info.Size() && k.modified.Equal(info.ModTime())
}

// Retry reads the remembered sectors of a file again, and forgets those that are readable. It reports whether there
// were any. After an error it forgets the whole file, so that no read relies on sectors that were not tried.
func (fs *FS) Retry(ctx context.Context, path string) (recovered bool) {
	known := fs.lookup(path)
	if known == nil {
		return false
	}
	recovered, err := fs.retry(ctx, path)
	if err != nil && ctx.Err() == nil {
		fs.forget(path, known)
	}
	return recovered
}

func (fs *FS) retry(ctx context.Context, path string) (recovered bool, _ error) {
	inner, err := fs.FS.Open(path)
	if err != nil {
		return false, err
	}
	defer func() { _ = inner.Close() }() // read-only
	f := &file{File: inner, fs: fs, path: path}
	if err := f.recall(); err != nil || f.known == nil {
		return false, err
	}
	known := f.known
	known.mu.Lock()
	todo := slices.Clone(known.bad)
	known.mu.Unlock()
	for _, r := range todo {
		for r.From < r.To {
			if err := ctx.Err(); err != nil {
				return recovered, err
			}
			part := Range{r.From, min(r.To, alignDown(r.From, blockSize)+blockSize)}
			_, bad, err := f.probe(part) // without the lock, so that the intact parts stay readable meanwhile
			if err != nil {
				return recovered, err
			}
			recovered = recovered || !slices.Equal(bad, Ranges{part})
			known.mu.Lock()
			known.bad = known.bad.without(part).with(bad...)
			known.mu.Unlock()
			r.From = part.To
		}
	}
	known.mu.Lock()
	defer known.mu.Unlock()
	if known.tried = time.Now(); len(known.bad) == 0 {
		fs.forget(path, known)
	}
	return recovered, nil
}

// RetryIfDue is Retry at growing intervals, for background work that must eventually notice a disk's recovery. It
// reports whether a retry was due.
func (fs *FS) RetryIfDue(ctx context.Context, path string) bool {
	known := fs.lookup(path)
	if known == nil {
		return false
	}
	known.mu.Lock()
	due := time.Since(known.tried) >= known.interval
	if due {
		known.tried, known.interval = time.Now(), min(retryFactor*known.interval, maxRetry)
	}
	known.mu.Unlock()
	if due {
		fs.Retry(ctx, path)
	}
	return due
}

// ReadZeroFilled is like f.ReadAt, but fills the bytes that an *Error reports with zeros, and returns their positions.
// It is for data whose checksums reveal the zeros.
func ReadZeroFilled(ctx context.Context, f io.ReaderAt, b []byte, at int64) (n int, unreadable Ranges, _ error) {
	for n < len(b) {
		got, err := f.ReadAt(b[n:], at+int64(n))
		n += got
		bad, ok := errors.AsType[*Error](err)
		if !ok {
			return n, unreadable, err
		}
		end := int(min(bad.To-at, int64(len(b))))
		clear(b[n:end])
		unreadable, n = unreadable.with(bad.Range), end
		if err := ctx.Err(); err != nil {
			return n, unreadable, err
		}
	}
	return n, unreadable, nil
}
