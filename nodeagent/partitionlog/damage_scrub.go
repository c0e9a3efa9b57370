package partitionlog

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"syscall"
	"time"

	"golang.org/x/time/rate"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/health"
)

const (
	// The scrub rests scrubRestFactor times as long as a pass took, within these bounds. Small nodes are therefore
	// checked within seconds, and large ones do not keep their disks busy.
	scrubRestFactor = 9
	minScrubRest    = 5 * time.Second
	maxScrubRest    = 24 * time.Hour
	// scrubFileCost is charged against the rate for each log, so that many small logs are paced too.
	scrubFileCost = 64 << 10
	// scrubBatch is how many logs are charged together, because a sleep costs more CPU than the scrub of a small log.
	scrubBatch = 16
	// coldAfter is the age after which a scrubbed segment is dropped from the page cache.
	coldAfter = time.Hour

	// The monitor looks at about monitorFiles files per monitorInterval, however many there are.
	monitorInterval = 2 * time.Second
	monitorFiles    = 200
	// checkpointAfter is how long the state file may lag behind the end of the log before the monitor updates it.
	checkpointAfter = 10 * time.Second
	// slowMove is the duration of a move after which the monitor verifies the log, to find damage sooner than a
	// throttled copy would.
	slowMove = 10 * time.Second
)

// scrubber looks for damage in the background. The scrub reads every byte at a limited rate. The monitor compares
// file metadata, and so finds deleted, truncated and overwritten files without waiting for the scrub.
type scrubber struct {
	store   *Store
	limiter *rate.Limiter
	// urgent holds logs that the scrub verifies before it continues its pass.
	urgent chan *Log
	// uncharged counts the logs of the current batch. Only the scrub's goroutine accesses it.
	uncharged int
}

func newScrubber(s *Store) *scrubber {
	limiter := rate.NewLimiter(rate.Limit(s.opts.ScrubRate), maxFrame+rehashStep)
	return &scrubber{store: s, limiter: limiter, urgent: make(chan *Log, 16)}
}

func (c *scrubber) scrub(ctx context.Context) {
	for rest := minScrubRest; c.rest(ctx, rest); {
		started := time.Now()
		partitions := c.store.allStates()
		first := rand.IntN(len(partitions) + 1) // so that frequent restarts starve no partition
		for _, ps := range slices.Concat(partitions[first:], partitions[:first]) {
			for len(c.urgent) > 0 {
				c.scrubLog(ctx, <-c.urgent)
			}
			if l := ps.open(); l != nil {
				c.scrubLog(ctx, l)
			}
		}
		rest = min(max(scrubRestFactor*time.Since(started), minScrubRest), maxScrubRest)
	}
}

// rest waits for d while serving urgent logs. It returns false when ctx ends.
func (c *scrubber) rest(ctx context.Context, d time.Duration) bool {
	for over := time.After(d); ; {
		select {
		case l := <-c.urgent:
			c.scrubLog(ctx, l)
		case <-over:
			return true
		case <-ctx.Done():
			return false
		}
	}
}

func (c *scrubber) scrubLog(ctx context.Context, l *Log) {
	if c.chargeLog(ctx) != nil {
		return
	}
	cold := c.store.opts.Clock().Add(-coldAfter).UnixMilli()
	for _, g := range l.segments() {
		if !l.hasSurvey(g) {
			// Recorded damage needs an operator, so it must not rest on an earlier error from which the disk recovered.
			c.store.reads.Retry(ctx, l.path(g.name))
		}
		found, err := l.inspect(ctx, g, c.pace)
		if ctx.Err() != nil || l.checkOpen() != nil {
			return
		}
		if err != nil {
			l.reportIO(err)
			continue
		}
		c.store.scrubbed.Add(uint64(found.size))
		l.view.RLock()
		last := g.last
		l.view.RUnlock()
		if last < cold {
			l.evict(g)
		}
	}
}

// chargeLog counts one log against the scrub's limit, and waits if the log completes a batch.
func (c *scrubber) chargeLog(ctx context.Context) error {
	if c.uncharged++; c.uncharged < scrubBatch {
		return ctx.Err()
	}
	c.uncharged = 0
	return c.limiter.WaitN(ctx, scrubBatch*scrubFileCost)
}

// pace waits for the scrub's own limit, and then for the node's.
func (c *scrubber) pace(ctx context.Context, n int) error {
	if err := c.limiter.WaitN(ctx, n); err != nil {
		return err
	}
	return c.store.opts.Pacer.Wait(ctx, n)
}

// ScrubbedBytes returns how many bytes the background scrub has verified since the store was opened.
func (s *Store) ScrubbedBytes() uint64 { return s.scrubbed.Load() }

func (c *scrubber) monitor(ctx context.Context) {
	var todo []*partitionState
	for backoff.Sleep(ctx, monitorInterval) {
		if len(todo) == 0 {
			todo = c.store.allStates()
		}
		for files := 0; files < monitorFiles && len(todo) > 0 && ctx.Err() == nil; todo = todo[1:] {
			if l := todo[0].open(); l != nil {
				files += 1 + len(l.segments())
				l.reportIO(l.checkFiles(ctx))
				c.checkMove(l)
			}
		}
	}
}

// monitorState holds the monitor's state for one log, and belongs to the monitor's goroutine.
type monitorState struct {
	movingSince time.Time
	verified    bool
}

// checkMove schedules a log for verification once per slow move.
func (c *scrubber) checkMove(l *Log) {
	switch m := &l.monitored; {
	case !l.outbound.Load():
		m.movingSince, m.verified = time.Time{}, false
	case m.movingSince.IsZero():
		m.movingSince = time.Now()
	case !m.verified && time.Since(m.movingSince) >= slowMove:
		select {
		case c.urgent <- l:
			m.verified = true
		default:
		}
	}
}

// reportIO records the outcome of an operation on the log's files.
func (l *Log) reportIO(err error) {
	if l.failing.Swap(err != nil) || err != nil {
		l.report(health.IOError, err)
	}
}

// fileStamp is a file's metadata as the monitor last saw it. The size of a missing file is -1.
type fileStamp struct {
	size     int64
	modified time.Time
}

func (a fileStamp) equal(b fileStamp) bool { return a.size == b.size && a.modified.Equal(b.modified) }

// checkFiles inspects the segments whose metadata changed unexpectedly, and keeps the state file intact and recent.
func (l *Log) checkFiles(ctx context.Context) error {
	for _, g := range l.segments() {
		if err := l.checkSegment(ctx, g); err != nil {
			return err
		}
	}
	err := l.checkState()
	if err == nil {
		err = l.checkpoint()
	}
	if l.isDamaged() || errors.Is(err, syscall.ENOSPC) {
		return nil // already reported, with a better remedy
	}
	return err
}

func (l *Log) checkSegment(ctx context.Context, g *segment) error {
	l.view.RLock()
	size, sealed := g.size, g.sealed
	l.view.RUnlock()
	now := fileStamp{size: -1}
	if info, err := statReadable(l.store.fs, l.path(g.name)); err == nil {
		now = fileStamp{info.Size(), info.ModTime()}
	} else if !notExist(err) {
		return err
	}
	before := g.stamp
	seen := before != fileStamp{}
	if seen && now.equal(before) {
		return nil
	}
	overwritten := seen && now.size == before.size
	if overwritten || now.size < size || sealed && now.size != size {
		if _, err := l.inspect(ctx, g, nil); err != nil {
			return err
		}
	}
	g.stamp = now
	return nil
}

// checkpoint writes the state file if it is stale, so that recovery can tell damage from a torn append. After an I/O
// error the write also tests whether the disk works again.
func (l *Log) checkpoint() error {
	l.view.RLock()
	stale := l.store.opts.Uptime()-l.view.written >= checkpointAfter
	l.view.RUnlock()
	if l.failing.Load() || (stale || l.isDamaged()) && !l.saved() {
		return l.save(l.changedSize())
	}
	return nil
}

// checkState rewrites the state file from memory if it no longer holds the state that was last written.
func (l *Log) checkState() error {
	l.saver.Lock()
	if l.saver.ended {
		l.saver.Unlock()
		return nil
	}
	found, _, err := openStateFile(l.store.reads, l.dir)
	if err == nil {
		err = found.readErr
	}
	if err == nil && l.saver.file.slotSize > 0 && !found.repeated && found.number < l.saver.file.number {
		err = errBadState
	}
	l.saver.Unlock()
	if err == nil {
		return nil
	}
	if err := l.save(l.changedState(func() {})); err != nil {
		return err
	}
	l.store.opts.Damaged(l.p, fmt.Errorf("%s was rewritten from memory without loss: %w", l.path(stateName), err))
	return nil
}
