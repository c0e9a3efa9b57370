package partitionlog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/host/resync"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// Staged writes are flushed to disk in steps of writebackStep, and the copy waits once more than writebackAhead bytes
// are in flight. This bounds the disk queue ahead of the clients' small syncs. Without the wait, the queue grows as
// fast as the network delivers, and syncs take 40 ms instead of 0.3 ms. While clients are appending, the limit is one
// step.
const (
	writebackStep  = 256 << 10
	writebackAhead = 2 << 20
)

// staging implements store.Staging. It keeps a move's incomplete copy in a separate directory, so that the copy is
// never served before it is verified and installed. Only the move that got it from Store.Stage may write to it.
type staging struct {
	s    *Store
	ps   *partitionState
	meta *copyMeta
	move cluster.MoveID
	dir  string
	// mu guards the state that concurrent calls for different files share. Calls for one file are sequential.
	mu struct {
		sync.Mutex
		files map[string]*stagedFile
		// made counts the files created. durable is the value of made at the last syncEntries, or -1 before the first.
		made, durable int
		// synced maps file names to the length known to be durable. It is saved in the state file, so that the next
		// attempt need not rewrite every byte; see package resync.
		synced map[string]int64
		// final is the result of the last Finalize. Every change resets it to nil.
		final *finalizeResult
	}
	// installed means that Install has renamed the directory. If the sync after the rename failed, Install must be
	// called again.
	installed bool
	// marked is the pending marker that Install may have created.
	marked *store.Pending
	closed bool
	// hurried means that the copy does not yield to clients.
	hurried atomic.Bool
}

// stagedFile is a segment that is being copied. It is only appended to or truncated.
type stagedFile struct {
	name  string
	path  string
	chk   *checker
	hash  store.Digests
	file  vfs.File // open for writing, or nil
	size  int64
	begun int64 // writeback has been started up to this position
	// awaited is the position up to which writeback has completed.
	awaited int64
	// synced means that all bytes are durable. compared is the position up to which they were read back and verified.
	synced   bool
	compared int64
	// stamp is the metadata at the last comparison. It is zero if the file was written since.
	stamp fileStamp
	// stale means that a reload failed, so the other fields cannot be trusted. Before its next use, the file is
	// truncated to reloadSize and scanned again.
	stale      bool
	reloadSize int64
}

// Stage implements store.PartitionStore.
func (s *Store) Stage(ctx context.Context, p cluster.PartitionID, move cluster.MoveID) (store.Staging, error) {
	ps := s.locked(p)
	defer ps.opMu.Unlock()
	dir := s.stagingDir(p, move)
	meta, active := ps.view.staged[move], ps.view.active
	if active != nil && active.identity == store.Identity(move) {
		return nil, occupied(p, active) // already installed; the caller must roll back first
	}
	if ps.isStaging(move) {
		return nil, cluster.Errorf(cluster.ReasonBlocked, "partition %s: the staging of move %d is in use", p, move)
	}
	if meta == nil {
		if err := s.opts.BeforeCopy(); err != nil {
			return nil, err
		}
		// Create the active copy's parent directory now, so that Install need not do it during the freeze.
		if err := s.makeDir(s.fs.PathDir(s.activeDir(p))); err != nil {
			return nil, fmt.Errorf("stage partition %s: %w", p, err)
		}
		// No sync is needed yet: syncEntries runs before any staged file is reported as durable.
		if err := s.fs.MkdirAll(dir, dirMode); err != nil {
			return nil, fmt.Errorf("stage partition %s: %w", p, err)
		}
		meta = &copyMeta{identity: store.Identity(move)}
	}
	st := &staging{s: s, ps: ps, meta: meta, move: move, dir: dir}
	st.mu.files, st.mu.durable, st.mu.synced = map[string]*stagedFile{}, -1, map[string]int64{}
	// Invariant I8: determine what is staged from the disk, never from memory.
	if err := st.measure(ctx); err != nil {
		return nil, fmt.Errorf("stage partition %s: %w", p, errors.Join(err, st.closeFiles()))
	}
	ps.view.Lock()
	ps.view.staged[move] = meta
	ps.view.staging[move] = true
	ps.view.Unlock()
	return st, nil
}

// syncedSizes returns the durable lengths that saveSynced has recorded in a staging directory, by base offset.
func (s *Store) syncedSizes(dir string) map[cluster.Offset]int64 {
	synced := map[cluster.Offset]int64{}
	if st, err := readState(s.fs, dir); err == nil {
		for _, g := range st.Segments {
			synced[g.Base] = g.Size
		}
	}
	return synced
}

// isStaging reports whether the move has an open Staging.
func (ps *partitionState) isStaging(move cluster.MoveID) bool {
	ps.view.Lock()
	defer ps.view.Unlock()
	return ps.view.staging[move]
}

func (st *staging) measure(ctx context.Context) error {
	names, err := list(st.s.fs, st.dir)
	if err != nil {
		return err
	}
	var synced map[cluster.Offset]int64
	if slices.Contains(names, stateName) {
		synced = st.s.syncedSizes(st.dir)
	}
	var total int64
	for _, n := range names {
		path := st.s.fs.PathJoin(st.dir, n)
		if _, ok := parseSegmentName(n); !ok {
			// Remove the state file, marker or temporary file of an earlier attempt.
			if err := st.s.gate().Remove(path, stagedData); err != nil {
				return err
			}
			continue
		}
		f, err := st.load(ctx, n, -1)
		if err != nil {
			return err
		}
		total += f.size
		if from := synced[f.chk.base]; from < f.size {
			if err := resync.Path(st.s.fs, path, from, f.size); err != nil {
				return fmt.Errorf("sync staged file %s: %w", n, err)
			}
		}
		st.mu.synced[n] = f.size
	}
	st.meta.bytes.Store(total)
	st.saveSynced()
	return nil
}

// saveSynced records the files' durable lengths in the state file. It does not sync and ignores errors: any version of
// the file is accurate, and losing it only makes the next attempt rewrite more.
func (st *staging) saveSynced() {
	st.mu.Lock()
	defer st.mu.Unlock()
	if len(st.mu.synced) == 0 {
		return
	}
	s := &state{Identity: store.Identity(st.move)}
	for _, name := range slices.Sorted(maps.Keys(st.mu.synced)) { // the simulation must be able to replay the file
		base, _ := parseSegmentName(name)
		s.Segments = append(s.Segments, segmentState{Base: base, Size: st.mu.synced[name]})
	}
	_ = writeFile(st.s.fs, st.statePath(), s.encode(), false)
}

// lowerSynced lowers a file's recorded durable length to size. It must be called before the bytes beyond size change.
func (st *staging) lowerSynced(name string, size int64) error {
	st.mu.Lock()
	defer st.mu.Unlock()
	if st.mu.synced[name] <= size {
		return nil
	}
	st.mu.synced[name] = size
	if err := st.s.gate().Remove(st.statePath(), stagedData); err != nil && !notExist(err) {
		return fmt.Errorf("stage file %s: %w", name, err)
	}
	return nil
}

func (st *staging) statePath() string { return st.s.fs.PathJoin(st.dir, stateName) }

// load scans a staged file and truncates it to size, or to its last complete frame if size is -1.
func (st *staging) load(ctx context.Context, name string, size int64) (*stagedFile, error) {
	base, _ := parseSegmentName(name)
	path := st.s.fs.PathJoin(st.dir, name)
	fi, err := st.s.fs.Stat(path)
	if err != nil {
		return nil, err
	}
	onDisk := fi.Size()
	upTo := onDisk
	if size >= 0 {
		upTo = min(onDisk, size)
	}
	s, err := scan(ctx, st.s.fs, path, base, upTo)
	if err != nil {
		return nil, err
	}
	keep := s.size
	if size < 0 || s.bad {
		keep = s.chk.good // never keep an incomplete or invalid frame
	}
	if keep < s.size {
		if s, err = scan(ctx, st.s.fs, path, base, keep); err != nil {
			return nil, err
		}
	}
	if keep < onDisk {
		if err := st.s.gate().Truncate(path, keep, stagedData); err != nil {
			return nil, err
		}
	}
	f := &stagedFile{name: name, path: path, chk: s.chk, hash: s.hash, size: keep, begun: keep, awaited: keep}
	st.mu.Lock()
	defer st.mu.Unlock()
	st.mu.files[name] = f
	return f, nil
}

// checkOpen returns an error if the staging is closed or installed.
func (st *staging) checkOpen() error {
	if st.closed || st.installed {
		return cluster.Errorf(cluster.ReasonBug, "partition %s: the staging of move %d is closed", st.ps.p, st.move)
	}
	return nil
}

// usable is checkOpen for calls that work on all files. It first reloads the stale ones.
func (st *staging) usable() error {
	for _, f := range st.sorted() {
		if _, err := st.usableFile(f.name); err != nil {
			return err
		}
	}
	return st.checkOpen()
}

// usableFile is like usable for one file, and may run concurrently with calls for other files. It returns nil if the
// file is not staged.
func (st *staging) usableFile(name string) (*stagedFile, error) {
	if err := st.checkOpen(); err != nil {
		return nil, err
	}
	f := st.file(name)
	if f == nil || !f.stale {
		return f, nil
	}
	if err := st.reload(f, f.reloadSize); err != nil {
		return nil, err
	}
	return st.file(name), nil
}

// file returns a staged file, or nil.
func (st *staging) file(name string) *stagedFile {
	st.mu.Lock()
	defer st.mu.Unlock()
	return st.mu.files[name]
}

// invalidateFinal discards the result of Finalize.
func (st *staging) invalidateFinal() {
	st.mu.Lock()
	defer st.mu.Unlock()
	st.mu.final = nil
}

// Files implements store.Staging.
func (st *staging) Files() []store.File {
	var out []store.File
	for _, f := range st.sorted() {
		out = append(out, f.describe())
	}
	return out
}

// File implements store.Staging.
func (st *staging) File(name string) (store.File, bool) {
	f := st.file(name)
	if f == nil {
		return store.File{}, false
	}
	return f.describe(), true
}

func (f *stagedFile) describe() store.File {
	if f.stale {
		return store.File{Name: f.name, BaseOffset: f.chk.base}
	}
	return store.File{
		Name: f.name, Size: cluster.Bytes(f.size), BaseOffset: f.chk.base, Blocks: f.hash.Blocks(),
		LastRecordTime: f.chk.last,
	}
}

func (st *staging) sorted() []*stagedFile {
	st.mu.Lock()
	defer st.mu.Unlock()
	return slices.SortedFunc(maps.Values(st.mu.files), func(a, b *stagedFile) int {
		return cmp.Compare(a.chk.base, b.chk.base)
	})
}

// Write implements store.Staging.
func (st *staging) Write(name string, off int64, data []byte) error {
	f, err := st.usableFile(name)
	if err != nil {
		return err
	}
	if f == nil {
		base, ok := parseSegmentName(name)
		if !ok {
			return cluster.Invalid("name", "%q is not a segment", name)
		}
		f = &stagedFile{name: name, path: st.s.fs.PathJoin(st.dir, name), chk: newChecker(base)}
	}
	if off != f.size {
		return cluster.Invalid("offset", "file %s has %d bytes, can't be written at %d", name, f.size, off)
	}
	st.invalidateFinal()
	if err := st.recheck(f); err != nil {
		return err
	}
	f.stamp = fileStamp{}
	if f.file == nil {
		if f.file, err = st.s.fs.OpenReadWrite(f.path, writeCategory); err != nil {
			return fmt.Errorf("stage file %s: %w", name, err)
		}
		st.mu.Lock()
		if st.mu.files[name] == nil {
			st.mu.files[name] = f
			st.mu.made++
		}
		st.mu.Unlock()
	}
	st.serialized(func() {
		if f.chk.write(data) != nil {
			err = st.reject(f, data)
			return
		}
		err = st.add(f, data)
	})
	return err
}

// add writes bytes that the checker has accepted.
func (st *staging) add(f *stagedFile, data []byte) error {
	f.synced = false
	f.hash.Add(data)
	if _, err := f.file.WriteAt(data, f.size); err != nil {
		// The write may have been partial, so reload the file from disk.
		return errors.Join(fmt.Errorf("stage file %s: %w", f.name, err), st.reload(f, f.size))
	}
	f.size += int64(len(data))
	st.meta.bytes.Add(int64(len(data)))
	ahead := int64(writebackAhead)
	if st.Yields() {
		ahead = writebackStep
	}
	for f.size-f.begun >= writebackStep {
		startWriteback(f.file, f.begun, writebackStep)
		f.begun += writebackStep
		if n := f.begun - ahead - f.awaited; n > 0 {
			if err := awaitWriteback(f.file, f.awaited, n); err != nil {
				return st.discardUnsynced(f, err)
			}
			f.awaited += n
		}
	}
	return nil
}

// discardUnsynced empties f after a failed writeback or sync, so that it is copied again. It is unknown which bytes
// reached the disk, and a second sync would succeed without writing the rest.
func (st *staging) discardUnsynced(f *stagedFile, err error) error {
	f.compared = 0
	return errors.Join(fmt.Errorf("sync staged file %s: %w", f.name, err), st.reload(f, 0))
}

// reject handles data that contains an invalid frame. It keeps the valid frames before that one, and returns CORRUPT.
func (st *staging) reject(f *stagedFile, data []byte) error {
	good := f.chk.good
	err := error(corrupt(st.ps.p, f.name, good, "record %d is invalid", f.chk.next))
	if good > f.size {
		// The checker has accepted complete frames of data. Write those, and discard its partial frame.
		if werr := st.add(f, data[:good-f.size]); werr != nil {
			return errors.Join(err, werr)
		}
		f.chk.restart()
		return err
	}
	if rerr := st.reload(f, good); rerr != nil {
		return errors.Join(err, rerr)
	}
	return err
}

// reload truncates a file to size and rebuilds its state from the disk.
func (st *staging) reload(f *stagedFile, size int64) error {
	if f.file != nil {
		// Ignore a failed close: the file's contents are about to be read from disk again.
		_ = f.file.Close()
		f.file = nil
	}
	compared := f.compared
	f.stale, f.reloadSize = true, size
	if err := st.lowerSynced(f.name, size); err != nil {
		return err
	}
	n, err := st.load(context.Background(), f.name, size)
	if err != nil {
		return fmt.Errorf("stage file %s: %w", f.name, err)
	}
	st.meta.bytes.Add(n.size - f.size)
	n.compared = min(compared, n.size)
	return nil
}

// Truncate implements store.Staging.
func (st *staging) Truncate(name string, size int64) error {
	f, err := st.usableFile(name)
	if err != nil {
		return err
	}
	if f == nil {
		return cluster.NotFound("file %s is not staged", name)
	}
	if size < 0 || size > f.size {
		return cluster.Invalid("size", "file %s has %d bytes, can't be cut to %d", name, f.size, size)
	}
	st.invalidateFinal()
	return st.reload(f, size)
}

// Remove implements store.Staging.
func (st *staging) Remove(name string) error {
	f, err := st.usableFile(name)
	if err != nil {
		return err
	}
	if f == nil {
		return nil
	}
	st.invalidateFinal()
	if f.file != nil {
		err := f.file.Close()
		f.file = nil
		if err != nil {
			return fmt.Errorf("remove staged file %s: %w", name, err)
		}
	}
	if err := st.lowerSynced(name, 0); err != nil {
		return err
	}
	if gone, err := st.s.discard(f.path, stagedData); !gone && !notExist(err) {
		return fmt.Errorf("remove staged file %s: %w", name, err)
	}
	st.meta.bytes.Add(-f.size)
	st.mu.Lock()
	defer st.mu.Unlock()
	delete(st.mu.files, name)
	return nil
}

func (st *staging) closeFiles() error {
	var errs []error
	for _, f := range st.sorted() {
		errs = append(errs, f.close())
	}
	return errors.Join(errs...)
}

// Close implements store.Staging.
func (st *staging) Close() error {
	if st.closed {
		return nil
	}
	st.closed = true
	err := st.closeFiles()
	st.ps.view.Lock()
	delete(st.ps.view.staging, st.move)
	st.ps.view.Unlock()
	return err
}

// close releases the file's descriptor. A partition may have more segments than the process may open.
func (f *stagedFile) close() error {
	if f.file == nil {
		return nil
	}
	err := f.file.Close()
	f.file = nil
	return err
}
