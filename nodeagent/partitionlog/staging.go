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

// What is written to a staged file is handed to the disk in steps, and what is further ahead than this is waited for.
// The small syncs that clients wait for have no longer a queue before them than that: without the wait it grows as fast
// as the network brings bytes, to 40 ms on a disk that syncs in 0.3 ms. While clients are served, it is one step.
const (
	writebackStep  = 256 << 10
	writebackAhead = 2 << 20
)

// staging is one move's staging directory.
type staging struct {
	s    *Store
	sl   *slot
	meta *copyMeta
	move cluster.MoveID
	dir  string
	// mu guards what calls for different files share. A file itself belongs to one call at a time.
	mu struct {
		sync.Mutex
		files map[string]*stagedFile
		// made counts the files that were created; up to which of them the directory's entries are durable, and the
		// directory itself, is in durable, which begins below all.
		made, durable int
		// synced is up to where files are known to be durable, by name. The state file repeats it for the next attempt,
		// which else would have to write everything again: see package resync.
		synced map[string]int64
		// final is what the last Finalize proved; nil after every change.
		final *carried
	}
	// installed says that Install has renamed the directory, and is to be called again because a
	// sync did not succeed.
	installed bool
	// marked is the marker that Install has begun to make.
	marked *store.Pending
	closed bool
	// hurried says that copying does not make way for clients.
	hurried atomic.Bool
}

// stagedFile is a file that grows at its end.
type stagedFile struct {
	name  string
	path  string
	chk   *checker
	hash  store.Digests
	file  vfs.File // open for writing, or nil
	size  int64
	begun int64 // up to here writing to disk was begun
	// awaited is up to where that was waited for.
	awaited int64
	// synced says that all bytes are durable, compared up to where they were re-read and equal what was
	// written.
	synced   bool
	compared int64
	// doubtful says that the file could not be measured after a failure, and that what is known of it does not hold.
	// Before anything else it is cut to redo and measured.
	doubtful bool
	redo     int64
}

// Stage implements store.PartitionStore.
func (s *Store) Stage(ctx context.Context, p cluster.PartitionID, move cluster.MoveID) (store.Staging, error) {
	sl := s.slot(p)
	sl.structure.Lock()
	defer sl.structure.Unlock()
	dir := s.stagingDir(p, move)
	meta, active := sl.view.staged[move], sl.view.active
	if active != nil && active.identity == store.Identity(move) {
		return nil, occupied(p, active) // it is installed: roll back first
	}
	if sl.held(move) {
		return nil, cluster.Errorf(cluster.ReasonBlocked, "partition %s: the staging of move %d is in use", p, move)
	}
	if meta == nil {
		// Install is to find its place, since it is done during a freeze.
		if err := s.makeDir(s.fs.PathDir(s.activeDir(p))); err != nil {
			return nil, fmt.Errorf("stage partition %s: %w", p, err)
		}
		// Not synced: an empty directory is worth nothing, and syncEntries comes before what is staged counts.
		if err := s.fs.MkdirAll(dir, dirMode); err != nil {
			return nil, fmt.Errorf("stage partition %s: %w", p, err)
		}
		meta = &copyMeta{identity: store.Identity(move)}
	}
	st := &staging{s: s, sl: sl, meta: meta, move: move, dir: dir}
	st.mu.files, st.mu.durable, st.mu.synced = map[string]*stagedFile{}, -1, map[string]int64{}
	// Invariant I8: nothing that was remembered counts; what is staged is measured from disk.
	if err := st.measure(ctx); err != nil {
		return nil, fmt.Errorf("stage partition %s: %w", p, errors.Join(err, st.closeFiles()))
	}
	sl.view.Lock()
	sl.view.staged[move] = meta
	sl.view.held[move] = true
	sl.view.Unlock()
	return st, nil
}

// held says that a Staging is out.
func (sl *slot) held(move cluster.MoveID) bool {
	sl.view.Lock()
	defer sl.view.Unlock()
	return sl.view.held[move]
}

func (st *staging) measure(ctx context.Context) error {
	names, err := list(st.s.fs, st.dir)
	if err != nil {
		return err
	}
	synced := map[cluster.Offset]int64{}
	if s, err := readState(st.s.fs, st.dir); err == nil {
		for _, g := range s.Segments {
			synced[g.Base] = g.Size
		}
	}
	var total int64
	for _, n := range names {
		path := st.s.fs.PathJoin(st.dir, n)
		if _, ok := parseSegmentName(n); !ok {
			// State, marker or temporary file of an earlier attempt.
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
	st.note()
	return nil
}

// note writes down what is durable. Neither that nor the note's own sync matters if it is lost: what it says is true
// once it can be read.
func (st *staging) note() {
	st.mu.Lock()
	defer st.mu.Unlock()
	if len(st.mu.synced) == 0 {
		return
	}
	s := &state{Identity: store.Identity(st.move)}
	for name, size := range st.mu.synced {
		base, _ := parseSegmentName(name)
		s.Segments = append(s.Segments, segmentState{Base: base, Size: size})
	}
	_ = writeFile(st.s.fs, st.statePath(), s.encode(), false)
}

// unsynced takes back that a file is durable beyond size, before it gets other bytes.
func (st *staging) unsynced(name string, size int64) error {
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

// load measures a file from disk and cuts it: to size, or with -1 after its last complete frame.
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
		keep = s.chk.good // a damaged prefix is never kept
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

// open says why the staging can't be worked on.
func (st *staging) open() error {
	if st.closed || st.installed {
		return cluster.Errorf(cluster.ReasonBug, "partition %s: the staging of move %d is closed", st.sl.p, st.move)
	}
	return nil
}

// usable is open for calls that work on all files: those in doubt are measured first.
func (st *staging) usable() error {
	for _, f := range st.sorted() {
		if _, err := st.usableFile(f.name); err != nil {
			return err
		}
	}
	return st.open()
}

// usableFile is usable for calls that work on one file, which others may do for other files meanwhile. nil when it is
// not staged.
func (st *staging) usableFile(name string) (*stagedFile, error) {
	if err := st.open(); err != nil {
		return nil, err
	}
	f := st.file(name)
	if f == nil || !f.doubtful {
		return f, nil
	}
	if err := st.reload(f, f.redo); err != nil {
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

// changed takes back what was proven.
func (st *staging) changed() {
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
	if f.doubtful {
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
	st.changed()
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
	st.inTurn(func() {
		if f.chk.write(data) != nil {
			err = st.reject(f, data)
			return
		}
		err = st.add(f, data)
	})
	return err
}

// add writes bytes that the checker has passed.
func (st *staging) add(f *stagedFile, data []byte) error {
	f.synced = false
	f.hash.Add(data)
	if _, err := f.file.WriteAt(data, f.size); err != nil {
		// What the file has now is known only to the disk.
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
				return st.lost(f, err)
			}
			f.awaited += n
		}
	}
	return nil
}

// lost is for a disk that could not take all of f. Which part it has is not known, and a second sync would succeed
// without the rest being there, so all of it is copied again.
func (st *staging) lost(f *stagedFile, err error) error {
	f.compared = 0
	return errors.Join(fmt.Errorf("sync staged file %s: %w", f.name, err), st.reload(f, 0))
}

// reject keeps what is good of the file and of data, and returns CORRUPT.
func (st *staging) reject(f *stagedFile, data []byte) error {
	good := f.chk.good
	err := error(corrupt(st.sl.p, f.name, good, "record %d is invalid", f.chk.next))
	if good > f.size {
		// The checker has gone ahead of the file; its state is that of the good part but for the rest.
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

// reload cuts a file to a length and measures it from disk.
func (st *staging) reload(f *stagedFile, size int64) error {
	if f.file != nil {
		// Nothing that was written counts before it is measured, so a failing close says nothing more.
		_ = f.file.Close()
		f.file = nil
	}
	compared := f.compared
	f.doubtful, f.redo = true, size
	if err := st.unsynced(f.name, size); err != nil {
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
	st.changed()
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
	st.changed()
	if f.file != nil {
		err := f.file.Close()
		f.file = nil
		if err != nil {
			return fmt.Errorf("remove staged file %s: %w", name, err)
		}
	}
	if err := st.unsynced(name, 0); err != nil {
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
	st.sl.view.Lock()
	delete(st.sl.view.held, st.move)
	st.sl.view.Unlock()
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
