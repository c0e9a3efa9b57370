package partitionlog

import (
	"context"
	"errors"
	"fmt"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// prepare readies the active segment for an append: it cuts any hidden tail, rolls a full segment and opens the file.
// The caller holds the write lock. If it fails, none of the append has been written.
func (l *Log) prepare() error {
	if l.active.tailLeft || l.view.hidden {
		if err := l.cutTail(); err != nil {
			return err
		}
	}
	if n := len(l.view.segs); n == 0 || l.view.segs[n-1].size >= int64(l.store.opts.SegmentBytes) {
		return l.roll()
	}
	if l.active.file != nil {
		return nil
	}
	g := l.view.segs[len(l.view.segs)-1]
	f, err := l.store.fs.OpenReadWrite(l.path(g.name), writeCategory)
	if err != nil {
		return fmt.Errorf("open segment: %w", err)
	}
	l.active.file = f
	return nil
}

// roll seals the active segment, if there is one, and starts the next. The caller holds the write lock.
func (l *Log) roll() error {
	g := &segment{base: l.view.leo, name: segmentName(l.view.leo), run: &store.Digests{}, known: true}
	f, err := l.store.gate().Create(l.path(g.name), newSegment)
	if err != nil {
		return fmt.Errorf("begin segment: %w", err)
	}
	// Reopen the file, because not every vfs.FS supports WriteAt on a file returned by Create.
	if err := f.Close(); err != nil {
		return fmt.Errorf("begin segment: %w", err)
	}
	if f, err = l.store.fs.OpenReadWrite(l.path(g.name), writeCategory); err != nil {
		return fmt.Errorf("begin segment: %w", err)
	}
	old := l.active.file
	l.active.file, l.active.isNew = f, true
	sealed := false
	seq := l.changedState(func() {
		if n := len(l.view.segs); n > 0 {
			// Inherit the predecessor's cut count. A segment that was removed as part of a hidden tail then gets a
			// different identity when it is created again.
			g.cut = l.view.segs[n-1].cut
			l.view.segs[n-1].seal()
			sealed = true
		}
		l.view.segs = append(l.view.segs, g)
	})
	if old != nil {
		if err := old.Close(); err != nil {
			return fmt.Errorf("seal segment: %w", err)
		}
	}
	if !sealed {
		return nil
	}
	// Record the sealed segment in the state file, so that the next open need not scan it. Recovery works without this
	// entry too.
	if err := syncDir(l.store.fs, l.dir); err != nil {
		return err
	}
	l.active.isNew = false
	return l.save(seq)
}

// cutFailedAppend removes the bytes of a failed append, which no manifest lists. On a full disk the state file cannot
// mark them, so an audit after a restart would take them for records that the new owner lacks. The caller holds the
// write lock.
func (l *Log) cutFailedAppend() {
	if l.active.tailLeft && l.view.leo == l.view.hwm {
		_ = l.cutTail() // at worst, the audit fails and the copy is retained
	}
}

// cutTail removes the unacknowledged records beyond the HWM. The caller holds the write lock. If there are such
// records, no final manifest may exist yet.
func (l *Log) cutTail() error {
	if err := l.active.close(); err != nil {
		return fmt.Errorf("cut hidden tail: %w", err)
	}
	for l.view.leo > l.view.hwm {
		if err := l.cutSegment(); err != nil {
			return fmt.Errorf("cut hidden tail: %w", err)
		}
	}
	// Save the new cut count before truncating, so that one identity never refers to different bytes. The same save
	// lowers the floor, so that recovery does not mistake the shorter file for damage. A tail that was never synced was
	// never exposed and needs no save, so it can be cut even on a full disk.
	if err := l.save(l.active.cutSeq); err != nil {
		return fmt.Errorf("cut hidden tail: %w", err)
	}
	if n := len(l.view.segs); n > 0 {
		g := l.view.segs[n-1]
		if err := l.store.gate().Truncate(l.path(g.name), g.size, hiddenTail); err != nil {
			return fmt.Errorf("cut hidden tail: %w", err)
		}
	}
	l.active.tailLeft = false
	// Remove the HWM from the state file now, after the cut and before the next append. Otherwise a restart would hide
	// acknowledged records.
	if err := l.save(l.changedState(func() { l.view.hidden = false })); err != nil {
		l.changedState(func() { l.view.hidden = true })
		return fmt.Errorf("cut hidden tail: %w", err)
	}
	return nil
}

// cutSegment removes the last segment if it begins above the HWM. Otherwise it shortens the segment to the HWM in
// memory only, and the caller truncates the file.
func (l *Log) cutSegment() error {
	n := len(l.view.segs)
	g, hwm := l.view.segs[n-1], l.view.hwm
	if g.base > hwm {
		prev := l.view.segs[n-2]
		if err := l.ensureKnown(prev, g.base); err != nil {
			return err
		}
		if damage := l.Damage(); len(damage) > 0 {
			return damage[0]
		}
		l.active.cutSeq = l.changedState(func() {
			prev.sealed = false
			prev.cut = g.cut
			l.view.segs, l.view.leo, l.view.hidden = l.view.segs[:n-1:n-1], g.base, true
		})
		if err := l.save(l.active.cutSeq); err != nil {
			return err
		}
		if err := l.store.gate().Remove(l.path(g.name), hiddenTail); err != nil && !notExist(err) {
			return err
		}
		return syncDir(l.store.fs, l.dir)
	}
	pos, err := l.position(g, hwm)
	if err != nil {
		return err
	}
	s, err := scan(context.Background(), l.store.reads, l.path(g.name), g.base, pos)
	if err != nil {
		return err
	}
	if s.chk.good != pos || s.chk.next != hwm {
		return l.damage(corrupt(l.p, g.name, s.chk.good, "record %d where the hidden tail should begin with %d",
			s.chk.next, hwm))
	}
	l.active.tailLeft = true
	l.active.cutSeq = l.changedState(func() {
		g.cut++
		g.size = pos
		g.learn(s)
		l.view.leo, l.view.hidden = hwm, true
	})
	return nil
}

// position returns the position in g of the frame with offset off, or g's size if off is its end.
func (l *Log) position(g *segment, off cluster.Offset) (int64, error) {
	pos := g.idx.locate(g.base, off)
	path := l.path(g.name)
	err := readFrames(l.store.reads, path, pos, g.size, scanChunk, func(r store.Record, start, end int64) bool {
		if r.Offset >= off {
			return false
		}
		pos = end
		return true
	})
	if bad, ok := errors.AsType[*badFrame](err); ok {
		return 0, l.damage(corrupt(l.p, g.name, bad.pos, "no frame"))
	}
	return pos, err
}
