package partitionlog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/host/resync"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// verifyOnOpen is how many bytes of sealed segments are verified before a log is served. The rest are verified on first
// use, so that a node with terabytes of data restarts quickly. Every read checks its records' checksums in any case.
const verifyOnOpen = 4 << 20

// openLog recovers the copy and returns its log. Recovery is idempotent, so it can be repeated after a crash.
func openLog(s *Store, ps *partitionState, m *copyMeta, epoch cluster.Epoch, token *store.FreezeToken) (*Log, error) {
	dir := s.activeDir(ps.p)
	l := &Log{store: s, p: ps.p, dir: dir, copyID: m.identity, outbound: &ps.outbound, write: make(chan struct{},
		1), ended: make(chan struct{})}
	l.view.epoch, l.view.modified = epoch, &ps.logModified
	l.view.groups, l.view.written = map[string]position{}, s.opts.Uptime()
	if token != nil {
		t := *token
		l.queue.frozen = &t
	}
	file, st, err := openStateFile(s.reads, dir)
	if err != nil {
		return nil, corrupt(ps.p, stateName, 0, "%v", err)
	}
	if err := file.sync(st); err != nil {
		return nil, err
	}
	l.saver.file = file
	if err := s.finishRenumbering(dir, st); err != nil {
		return nil, err
	}
	files, _, err := readDir(s.fs, dir)
	if err != nil {
		return nil, err
	}
	l.saver.floor = floorOf(st)
	l.view.logStart = st.LogStart
	l.restoreGroups(st)
	if files, err = l.removeStrays(st, files); err != nil {
		return nil, err
	}
	if files, err = l.dropExpired(files, st.LogStart); err != nil {
		return nil, err
	}
	proven := map[string]*scanResult{}
	if c := ps.finalized; c != nil && c.state.Identity == m.identity {
		proven = c.files
	}
	if err := l.recoverSegments(st, files, proven); err != nil {
		return nil, err
	}
	if err := l.recoverActive(st, proven, ps.reached.hwm); err != nil {
		return nil, err
	}
	l.resumeFill()
	return l, nil
}

// dropExpired removes the segments that end at or below the log start. They exist if retention was interrupted after it
// saved the new log start.
func (l *Log) dropExpired(files []dirFile, start cluster.Offset) ([]dirFile, error) {
	for len(files) > 1 && files[1].base <= start {
		if _, err := l.store.discard(l.path(files[0].name), belowLogStart); err != nil && !notExist(err) {
			return nil, fmt.Errorf("remove expired segment: %w", err)
		}
		files = files[1:]
	}
	return files, nil
}

// recoverSegments builds the segment list from the state file and the files on disk.
func (l *Log) recoverSegments(st *state, files []dirFile, proven map[string]*scanResult) error {
	listed := make(map[cluster.Offset]segmentState, len(st.Segments))
	for _, g := range st.Segments {
		listed[g.Base] = g
	}
	files = withMissing(files, st)
	var cut uint32
	for i, f := range files {
		g := &segment{base: f.base, name: f.name, size: f.size, cut: cut, sealed: i+1 < len(files)}
		if ls, ok := listed[f.base]; ok {
			g.cut, g.last, g.lastListed = ls.Cut, ls.LastTime, ls.Sealed && g.sealed
		}
		cut = g.cut
		l.view.segs = append(l.view.segs, g)
	}
	var unread int64
	for i, g := range l.view.segs {
		if s := proven[g.name]; s != nil && s.size == g.size {
			g.learn(s)
			continue
		}
		if !g.sealed {
			continue
		}
		ls := listed[g.base]
		if !ls.Sealed && g.size > 0 {
			// The state file does not list the segment as sealed, so its last sync may have failed too.
			// A bad block fails the resync, but must not keep the log closed. The repair rewrites the file.
			if err := l.resync(g, min(ls.Size, g.size), g.size); err != nil && !l.hasDamage(g, files[i+1].base) {
				return err
			}
		}
		if unread += g.size; !ls.Sealed || ls.Size != g.size || unread <= verifyOnOpen {
			if err := l.ensureKnown(g, files[i+1].base); err != nil {
				return err
			}
		}
	}
	return nil
}

// hasDamage reports whether a sealed segment that must end at the given offset is damaged.
func (l *Log) hasDamage(g *segment, end cluster.Offset) bool {
	return l.ensureKnown(g, end) == nil && l.hasSurvey(g)
}

// withMissing adds an empty entry for each segment that the state requires but the directory lacks.
func withMissing(files []dirFile, st *state) []dirFile {
	for i, g := range st.Segments {
		// A last segment without synced bytes may never have reached the disk.
		if g.Base >= st.LogStart && (g.Size > 0 || i+1 < len(st.Segments)) {
			files = withSegment(files, g.Base)
		}
	}
	if len(files) > 0 && files[0].base > st.LogStart {
		files = withSegment(files, st.LogStart)
	}
	return files
}

// withSegment adds an empty entry for a segment, unless the sorted files have one.
func withSegment(files []dirFile, base cluster.Offset) []dirFile {
	i, found := slices.BinarySearchFunc(files, base, func(f dirFile, b cluster.Offset) int {
		return cmp.Compare(f.base, b)
	})
	if found {
		return files
	}
	return slices.Insert(files, i, dirFile{name: segmentName(base), base: base})
}

// recoverActive finds the end of the last complete frame, which becomes the HWM unless the state file records a lower
// HWM. An undamaged segment is truncated after that frame, and synced: after a process restart the data may exist only
// in the page cache, yet is about to be read, copied and appended to.
func (l *Log) recoverActive(st *state, proven map[string]*scanResult, reached cluster.Offset) error {
	if len(l.view.segs) == 0 {
		return l.recoverEnds(st, st.LogStart)
	}
	g := l.view.segs[len(l.view.segs)-1]
	if g.known {
		return l.recoverEnds(st, proven[g.name].chk.next)
	}
	floor, onDisk := st.syncedSize(g.base), g.size
	s, err := scan(context.Background(), l.store.reads, l.path(g.name), g.base, onDisk)
	if suggestsDamage(err) {
		return l.recoverDamaged(st, g, floor)
	}
	if err != nil {
		return err
	}
	good, end := s.chk.good, s.chk.next
	if good < floor {
		return l.recoverDamaged(st, g, floor)
	}
	if good < onDisk && (!st.Hidden || end < st.HWM) {
		torn, err := l.store.tornAt(l.path(g.name), onDisk, good, end)
		if err != nil {
			return err
		}
		// An invalid frame at the end is damage, and not a torn write, if the controllers know of a higher HWM, because
		// the record was then acknowledged.
		if !torn || s.bad && end < reached {
			return l.recoverDamaged(st, g, floor)
		}
	}
	if good < s.size {
		// Scan again, so that the digests cover only the bytes that remain.
		if s, err = scan(context.Background(), l.store.reads, l.path(g.name), g.base, good); err != nil {
			return err
		}
	}
	g.size = good
	g.learn(s)
	if err := l.recoverEnds(st, end); err != nil {
		return err
	}
	if good != floor {
		if err := l.resync(g, floor, good); err != nil {
			return err
		}
	}
	if good == onDisk {
		l.raiseFloor()
		return nil
	}
	// Save the segment's new identity before changing its bytes; see cutTail.
	if err := l.save(l.changedState(func() { g.cut++ })); err != nil {
		return err
	}
	return l.store.gate().Truncate(l.path(g.name), good, tornTail)
}

func (s *Store) tornAt(path string, size, pos int64, next cluster.Offset) (bool, error) {
	f, err := s.reads.Open(path)
	if err != nil {
		return false, fmt.Errorf("scan segment: %w", err)
	}
	w := &window{ctx: context.Background(), file: f, size: size}
	torn := w.torn(pos, next)
	return torn, errors.Join(w.err, f.Close())
}

// recoverDamaged opens a log whose active segment is damaged. It truncates nothing, because acknowledged records may
// follow the damage.
func (l *Log) recoverDamaged(st *state, g *segment, floor int64) error {
	onDisk := g.size
	g.size, g.endUnknown = max(onDisk, floor), true
	found, err := l.inspect(context.Background(), g, nil)
	if err != nil {
		return err
	}
	if len(found.damage) == 0 {
		return fmt.Errorf("segment %s: two reads gave different results", g.name)
	}
	if onDisk > floor {
		_ = l.resync(g, floor, onDisk) // bad sectors must not keep the log closed; the repair rewrites the file
	}
	st.Hidden = st.Hidden && st.HWM <= found.next // otherwise the hidden tail was destroyed too
	return l.recoverEnds(st, found.next)
}

// recoverEnds sets the LEO and HWM. Invariant I3: unless the state file records an HWM, every complete record is
// visible, because it may have been acknowledged.
func (l *Log) recoverEnds(st *state, leo cluster.Offset) error {
	if leo < st.LogStart || st.Hidden && st.HWM > leo {
		name := segmentName(st.LogStart)
		if n := len(l.view.segs); n > 0 {
			name = l.view.segs[n-1].name
		}
		return corrupt(l.p, name, 0, "the log ends at record %d; it begins at %d and had %d", leo, st.LogStart, st.HWM)
	}
	l.view.leo, l.view.hwm, l.view.hidden = leo, leo, st.Hidden
	if st.Hidden {
		l.view.hwm = max(st.HWM, st.LogStart)
	}
	// Invariant I4: clamp the groups' positions to the log. A position beyond the end would override lower commits, and
	// its group would skip newly appended records.
	for name, g := range l.view.groups {
		l.view.setGroup(name, l.clampLocked(g))
	}
	return nil
}

// resync makes the bytes [from, to) of a segment and its directory entry durable, even if an earlier sync of them
// failed.
func (l *Log) resync(g *segment, from, to int64) error {
	if err := resync.Path(l.store.fs, l.path(g.name), from, to); err != nil {
		return fmt.Errorf("sync segment: %w", err)
	}
	return syncDir(l.store.fs, l.dir)
}

// floorStep is how many bytes are appended between updates of the floor, which is the active segment's synced size as
// recorded in the state file. The step bounds what recovery must rewrite after a crash, at the cost of one state file
// sync per step.
const floorStep = 16 << 20

// raiseFloor saves the active segment's synced size if it has grown by floorStep since the last save. A failure is
// ignored, because it only makes recovery rewrite more. The caller holds the write lock, or is opening the log.
func (l *Log) raiseFloor() {
	l.view.RLock()
	g := l.view.segs[len(l.view.segs)-1]
	l.view.RUnlock()
	l.saver.Lock()
	known := int64(0)
	if l.saver.floor.base == g.base {
		known = l.saver.floor.size
	}
	l.saver.Unlock()
	if g.size-known >= floorStep {
		_ = l.save(l.changedSize())
	}
}
