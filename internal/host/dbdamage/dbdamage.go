// Package dbdamage recognizes a Pebble database whose files are corrupt or unreadable.
//
// The package repairs nothing, and does not look for damage: it learns only from the reads that the database makes.
package dbdamage

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/naradctl/naradctl-plane/internal/health"
)

const (
	// A read that has failed is tried again after firstRetry, and then less and less often, to spare the disk.
	firstRetry, lastRetry = 5 * time.Second, 10 * time.Minute
	// maxUnreadable limits the number of failed reads that a Watch remembers.
	maxUnreadable = 100
)

// Is reports whether err results from damage to a database.
func Is(err error) bool { return pebble.IsCorruptionError(err) || errors.As(err, new(damage)) }

// Mark returns an error for which Is reports true.
func Mark(err error) error { return damage{error: err} }

// OfOpen marks an error of pebble.Open as damage, unless the host or an unknown format has caused it. Pebble itself
// does not count a table that is missing or truncated as corruption.
func OfOpen(disk vfs.FS, dir string, err error) error {
	if errno, ok := errors.AsType[syscall.Errno](err); Is(err) || ok && errno != syscall.ENOENT {
		return err
	}
	if found, unknown := pebble.Peek(dir, disk); unknown != nil || !found.Exists {
		return err
	}
	return Mark(err)
}

// OfAgent adds the cause and the remedy to an error from damage to an agent's database.
func OfAgent(err error) error {
	if info := pebble.ExtractDataCorruptionInfo(err); info != nil {
		err = corruptFile(*info) // Pebble's own text spans lines, and lacks the path
	}
	return health.WithRemedy(fmt.Errorf("the agent's database (agentdb) is damaged: %w; a restart does not repair it: "+
		"see docs/runbooks/read-only-disk.md#the-agent-database-is-damaged", err),
		health.Remedy{Action: health.ReplaceDatabase})
}

// Persists reports whether the damage that has caused err still exists. Only a failed read can heal, for example when a
// cable is plugged in again. Persists may be called often.
func Persists(err error) bool {
	d, ok := errors.AsType[damage](err)
	return !ok || d.watch == nil || d.watch.Check() != nil
}

// damage is the error of a damaged database. watch is set if a read has failed.
type damage struct {
	error
	watch *Watch
}

func (d damage) Unwrap() error { return d.error }

// Watch remembers the damage that one database has met. Its methods are safe for concurrent use.
type Watch struct {
	disk vfs.FS

	mu         sync.Mutex
	corruption error
	unreadable map[extent]failure
}

// extent is the part of a file that one read covers.
type extent struct {
	path   string
	offset int64
	length int
}

type failure struct {
	err   error
	pause time.Duration
	retry time.Time
}

// NewWatch changes the options of a database, so that the database reports to the returned Watch. A read of a corrupt
// block then fails, instead of ending the process. o.FS must be set, and o.EventListener is replaced.
func NewWatch(o *pebble.Options) *Watch {
	w := &Watch{disk: o.FS, unreadable: map[extent]failure{}}
	o.FS = watchedFS{o.FS, w}
	o.EventListener = &pebble.EventListener{DataCorruption: w.noteCorruption}
	return w
}

func (w *Watch) noteCorruption(info pebble.DataCorruptionInfo) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.corruption == nil {
		w.corruption = corruptFile(info)
	}
}

func corruptFile(info pebble.DataCorruptionInfo) error {
	return Mark(fmt.Errorf("read %s: %w", info.Path, info.Details))
}

// Check returns the known damage, or nil. It first repeats the failed reads that are due.
func (w *Watch) Check() error {
	w.mu.Lock()
	corruption, extents := w.corruption, slices.Collect(maps.Keys(w.unreadable))
	w.mu.Unlock()
	if corruption != nil {
		return corruption
	}
	var found error
	for _, e := range extents {
		if _, err := w.read(e, func() (int, error) { return w.reread(e) }); Is(err) {
			found = err
		}
	}
	return found
}

func (w *Watch) reread(e extent) (int, error) {
	f, err := w.disk.Open(e.path)
	if err != nil {
		return 0, err
	}
	defer func() { _ = f.Close() }() // read-only
	return f.ReadAt(make([]byte, e.length), e.offset)
}

// read calls do, unless the same read has failed recently: Pebble repeats a failed compaction without a pause.
func (w *Watch) read(e extent, do func() (int, error)) (int, error) {
	w.mu.Lock()
	last, known := w.unreadable[e]
	w.mu.Unlock()
	if known && time.Now().Before(last.retry) {
		return 0, last.err
	}
	n, err := do()
	w.mu.Lock()
	defer w.mu.Unlock()
	if !IsUnreadable(err) {
		delete(w.unreadable, e)
		return n, err
	}
	err = damage{err, w}
	if known || len(w.unreadable) < maxUnreadable {
		pause := min(max(4*last.pause, firstRetry), lastRetry)
		w.unreadable[e] = failure{err, pause, time.Now().Add(pause)}
	}
	return n, err
}

// IsUnreadable reports whether err comes from a bad block, or from a failed checksum of the file system.
func IsUnreadable(err error) bool {
	return errors.Is(err, syscall.EIO) || errors.Is(err, syscall.EBADMSG)
}

type watchedFS struct {
	vfs.FS
	watch *Watch
}

func (w watchedFS) Unwrap() vfs.FS { return w.FS }

func (w watchedFS) Open(path string, options ...vfs.OpenOption) (vfs.File, error) {
	f, err := w.FS.Open(path, options...)
	if err != nil {
		return nil, err
	}
	return &watchedFile{File: f, path: path, watch: w.watch}, nil
}

type watchedFile struct {
	vfs.File
	path     string
	watch    *Watch
	position int64 // of the next Read
}

func (f *watchedFile) Read(p []byte) (int, error) {
	n, err := f.watch.read(extent{f.path, f.position, len(p)}, func() (int, error) { return f.File.Read(p) })
	f.position += int64(n)
	return n, err
}

func (f *watchedFile) ReadAt(p []byte, offset int64) (int, error) {
	return f.watch.read(extent{f.path, offset, len(p)}, func() (int, error) { return f.File.ReadAt(p, offset) })
}
