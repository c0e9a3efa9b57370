package fsm

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// sharedDB is a reference-counted database. A restore replaces the machine's database while snapshots of the old one
// may still be streaming, so the last release closes it.
type sharedDB struct {
	*pebble.DB
	refs   atomic.Int64
	onLast func() error
}

func (h *sharedDB) acquire() { h.refs.Add(1) }

func (h *sharedDB) release() error {
	if h.refs.Add(-1) > 0 {
		return nil
	}
	err := h.DB.Close()
	if h.onLast != nil {
		err = errors.Join(err, h.onLast())
	}
	return err
}

// The state directory holds a database directory, and the file ACTIVE with its name. A restore builds a second database
// and then replaces ACTIVE atomically, so that a complete state exists at all times.
const (
	activeFile = "ACTIVE"
	dbPrefix   = "state-"
)

func (m *Machine) path(name string) string { return m.fs.PathJoin(m.dir, name) }

// activeName returns the name of the current database, and removes leftovers of an interrupted restore.
func (m *Machine) activeName() (string, error) {
	if err := m.makeDir(m.dir); err != nil {
		return "", fmt.Errorf("open state in %s: %w", m.dir, err)
	}
	name := dbPrefix + "1"
	f, err := m.fs.Open(m.path(activeFile))
	switch {
	case err == nil:
		b, err := io.ReadAll(f)
		if err := errors.Join(err, f.Close()); err != nil {
			return "", fmt.Errorf("open state: read %s: %w", activeFile, err)
		}
		if name = strings.TrimSpace(string(b)); !strings.HasPrefix(name, dbPrefix) {
			return "", fmt.Errorf("open state: %s in %s is damaged: %q", activeFile, m.dir, name)
		}
	case !errors.Is(err, fs.ErrNotExist):
		return "", fmt.Errorf("open state: %w", err)
	}
	entries, err := m.fs.List(m.dir)
	if err != nil {
		return "", fmt.Errorf("open state: %w", err)
	}
	databases := slices.DeleteFunc(entries, func(e string) bool { return !strings.HasPrefix(e, dbPrefix) })
	if len(databases) > 0 && !slices.Contains(databases, name) {
		// Another database is a leftover only beside the current one. Here it may be the only copy of the state.
		return "", fmt.Errorf("open state: %s is missing or names a missing database, but the directory holds %s: "+
			"restore what is missing, or write the name of the current database into that file",
			m.path(activeFile), strings.Join(databases, ", "))
	}
	for _, e := range databases {
		if e != name {
			if err := m.fs.RemoveAll(m.path(e)); err != nil {
				return "", fmt.Errorf("open state: remove %s: %w", e, err)
			}
		}
	}
	return name, nil
}

// setActive durably switches to the named database, which must be complete and flushed.
func (m *Machine) setActive(name string) error {
	tmp := m.path(activeFile + ".tmp")
	f, err := m.fs.Create(tmp, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	_, err = f.Write([]byte(name + "\n"))
	if err == nil {
		err = f.Sync()
	}
	if err := errors.Join(err, f.Close()); err != nil {
		return err
	}
	if err := m.fs.Rename(tmp, m.path(activeFile)); err != nil {
		return err
	}
	return m.syncDir(m.dir)
}

// makeDir creates a directory and its parents durably.
func (m *Machine) makeDir(dir string) error {
	if _, err := m.fs.Stat(dir); err == nil || !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	parent := m.fs.PathDir(dir)
	if parent != dir {
		if err := m.makeDir(parent); err != nil {
			return err
		}
	}
	if err := m.fs.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	return m.syncDir(parent)
}

func (m *Machine) syncDir(dir string) error {
	d, err := m.fs.OpenDir(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

// memTableBytes is the memtable size at which Pebble flushes automatically.
const memTableBytes = 64 << 20

// pebbleFormat pins Pebble's on-disk format. With FormatNewest, a library upgrade would convert the files when it opens
// them, and the previous release could no longer read them.
const pebbleFormat = pebble.FormatValueSeparation

// openDB opens a database. Its write-ahead log is disabled, because a crash preserves a prefix of the batches and the
// consensus log replays the rest.
func (m *Machine) openDB(name string) (*sharedDB, error) {
	o := &pebble.Options{
		FS: m.fs, DisableWAL: true, FormatMajorVersion: pebbleFormat, Logger: m.opts.Logger,
		// The database is read only at startup and for old history, so many L0 tables cost little, whereas each L0
		// compaction rewrites the level below. A flush is limited to the entries applied since the previous one.
		MemTableSize: memTableBytes, L0CompactionThreshold: 8, L0StopWritesThreshold: 32,
	}
	// L0 is not compressed: it holds mostly history, which the next compaction rewrites or drops.
	o.ApplyCompressionSettings(func() pebble.DBCompressionSettings {
		s := pebble.DBCompressionFastest
		s.Levels[0] = pebble.DBCompressionNone.Levels[0]
		return s
	})
	db, err := pebble.Open(m.path(name), o)
	if err != nil {
		return nil, fmt.Errorf("open state in %s: %w", m.path(name), err)
	}
	h := &sharedDB{DB: db}
	h.acquire()
	if err := stampFormat(db); err != nil {
		return nil, errors.Join(err, h.release())
	}
	return h, nil
}

func stampFormat(db *pebble.DB) error {
	_, closer, err := db.Get(keyFormat)
	if err == nil {
		return closer.Close()
	}
	if !errors.Is(err, pebble.ErrNotFound) {
		return fmt.Errorf("read format version: %w", err)
	}
	return db.Set(keyFormat, value64(formatVersion), pebble.NoSync)
}
