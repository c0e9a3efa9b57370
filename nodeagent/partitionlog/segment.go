package partitionlog

import (
	"cmp"
	"context"
	"fmt"
	"io/fs"
	"slices"
	"sync"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// segment is one file of an open log. Fields are under the log's view lock, but for what a sealed segment
// holds once it was read.
type segment struct {
	base   cluster.Offset
	name   string
	cut    uint32
	sealed bool
	size   int64 // synced bytes of complete frames
	last   int64 // newest record time
	idx    index
	run    *store.Digests // digests of [0, size); the active segment has it
	blocks []uint64       // the same, of a sealed segment

	reading sync.Mutex // held while a sealed segment is being read
	known   bool       // idx and digests are right

	// lastListed means that the state file recorded last when the segment was already sealed.
	lastListed bool
	// survey is set while the segment is damaged, and then replaces idx.
	survey *survey
	// endUnknown marks an active segment that was already damaged when the log was opened.
	endUnknown bool
	// stamp belongs to the monitor's goroutine.
	stamp fileStamp
}

// identity names the file's content: a cut makes it another file.
func (g *segment) identity(copy store.Identity) string {
	return fmt.Sprintf("%d.%d", uint64(copy), g.cut)
}

// learn takes over what a scan told.
func (g *segment) learn(s *scanned) {
	g.idx, g.last, g.known = s.chk.idx, s.chk.last, true
	if g.sealed {
		g.blocks = s.hash.Blocks()
	} else {
		g.run = &s.hash
	}
}

// digests returns the digests of [0, size) in a slice of the caller's.
func (g *segment) digests() []uint64 {
	if g.sealed {
		return slices.Clone(g.blocks)
	}
	return g.run.Blocks()
}

// seal ends the segment: it never changes again.
func (g *segment) seal() {
	g.blocks, g.run, g.sealed = g.run.Blocks(), nil, true
}

// ensureKnown reads a sealed segment that nobody has read since the log was opened: its frames, digests
// and index. end is the offset that it must end at. The active one is known from the start. Damage is recorded, not
// returned.
func (l *Log) ensureKnown(g *segment, end cluster.Offset) error {
	look := func() (known bool, size int64) {
		l.view.RLock()
		defer l.view.RUnlock()
		return g.known || g.survey != nil, g.size
	}
	if known, _ := look(); known {
		return nil // as mostly: nobody waits for another one's reading
	}
	g.reading.Lock()
	defer g.reading.Unlock()
	known, size := look()
	if known {
		return nil
	}
	s, err := scan(context.Background(), l.store.fs, l.path(g.name), g.base, size)
	if err != nil && !suggestsDamage(err) {
		return err
	}
	if err != nil || s.chk.good != size || s.chk.next != end {
		found, inspectErr := l.inspect(context.Background(), g, nil)
		if inspectErr != nil || len(found.damage) > 0 {
			return inspectErr
		}
		if !slices.Contains(l.segments(), g) {
			err = fs.ErrNotExist // retention removed it
		}
		return fmt.Errorf("read segment %s: %w", g.name, cmp.Or(err, errBadFrame))
	}
	l.view.RLock()
	suspect := g.lastListed && s.chk.last != g.last
	l.view.RUnlock()
	if suspect {
		if found, err := l.inspect(context.Background(), g, nil); err != nil || len(found.damage) > 0 {
			return err
		}
	}
	l.view.Lock()
	g.learn(s)
	l.view.Unlock()
	return nil
}

func (l *Log) path(name string) string { return l.store.fs.PathJoin(l.dir, name) }

// carried is what Finalize proved of a copy: the next opening need not read it again.
type carried struct {
	state *state
	files map[string]*scanned
}
