package partitionlog

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// Fill is how a log gets back from a follower what it has lost: the follower's records [From, Until), as its own from
// At on. Meanwhile nobody else appends, so that its own length says how far it is, and the follower knows which records
// not to take again.
type Fill struct {
	Child cluster.TopicID
	// History is the one that lacks them.
	History     uint64
	At          cluster.Offset
	From, Until cluster.Offset
}

func (f Fill) String() string {
	return fmt.Sprintf("%s%d/%d/%d/%d/%d", fillPrefix, f.At, f.Child, f.History, f.From, f.Until)
}

func parseFill(group string) (f Fill, ok bool) {
	_, err := fmt.Sscanf(group, fillPrefix+"%d/%d/%d/%d/%d", &f.At, &f.Child, &f.History, &f.From, &f.Until)
	return f, err == nil
}

func (f Fill) end() cluster.Offset { return f.At + f.Until - f.From }

// fillsLocked returns the fills by At.
func (l *Log) fillsLocked() []Fill {
	var out []Fill
	for name := range l.view.groups {
		if f, ok := parseFill(name); ok {
			out = append(out, f)
		}
	}
	slices.SortFunc(out, func(a, b Fill) int { return cmp.Or(cmp.Compare(a.At, b.At), cmp.Compare(a.end(), b.end())) })
	return out
}

// Filling returns the newest fill, and how many records of it are there; false when there never was one.
func (l *Log) Filling() (f Fill, restored uint64, ok bool) {
	l.view.RLock()
	defer l.view.RUnlock()
	fills := l.fillsLocked()
	if len(fills) == 0 {
		return Fill{}, 0, false
	}
	f = fills[len(fills)-1]
	return f, uint64(min(l.view.hwm-min(f.At, l.view.hwm), f.Until-f.From)), true
}

// resumeFill keeps others from appending to a log that was opened in the middle of a fill.
func (l *Log) resumeFill() {
	f, restored, ok := l.Filling()
	l.queue.Lock()
	defer l.queue.Unlock()
	l.queue.filling = ok && restored < uint64(f.Until-f.From)
}

// BeginFill notes durably what is to come back, and refuses the appends of all others until it is there. It changes
// nothing while another fill is incomplete, or if the range was already restored in this history.
func (l *Log) BeginFill(ctx context.Context, f Fill) error {
	l.queue.Lock()
	if err := l.usableLocked(); err != nil {
		l.queue.Unlock()
		return err
	}
	if t := l.queue.frozen; t != nil {
		l.queue.Unlock()
		return frozenError(l.p, *t)
	}
	l.queue.filling = true
	reqs := l.refuseLocked()
	l.queue.Unlock()
	finish(reqs, 0, l.fillingError())
	defer l.resumeFill() // also when it did not begin
	select {
	case l.write <- struct{}{}:
		defer func() { <-l.write }()
	case <-ctx.Done():
		return ctx.Err()
	}
	// Nothing is written now, and what is hidden is cut before the next append.
	if l.fillConflicts(f) {
		return l.noted()
	}
	return l.save(l.changedState(func() {
		f.At = l.view.hwm
		l.setGroupLocked(f.String(), position{used: l.view.written})
	}))
}

func (l *Log) fillConflicts(f Fill) bool {
	l.view.RLock()
	defer l.view.RUnlock()
	return slices.ContainsFunc(l.fillsLocked(), func(old Fill) bool {
		repeated := old.History == f.History && old.Child == f.Child && old.From < f.Until && f.From < old.Until
		return repeated || old.From < old.Until && old.end() > l.view.hwm
	})
}

// AppendFill appends what comes back. Others append when all of it is there.
func (l *Log) AppendFill(ctx context.Context, recs []store.Record) error {
	if err := l.noted(); err != nil {
		return err
	}
	_, err := l.append(ctx, recs, true)
	l.resumeFill()
	return err
}

// noted makes the fill durable as it is now, if a full disk refused that before: a restart tells by it which records
// came back.
func (l *Log) noted() error {
	l.view.RLock()
	seq := l.view.shape
	l.view.RUnlock()
	return l.save(seq)
}

// SkipFill leaves out the next n records of the newest fill: the follower does not have them any more.
func (l *Log) SkipFill(n uint64) error {
	defer l.resumeFill()
	f, restored, ok := l.Filling()
	if !ok {
		return nil
	}
	return l.save(l.changedState(func() {
		l.forgetLocked(f.String())
		f.From += cluster.Offset(min(n, uint64(f.Until-f.From)-restored))
		l.setGroupLocked(f.String(), position{used: l.view.written})
	}))
}

func (l *Log) fillingError() error {
	e := cluster.Errorf(cluster.ReasonFrozen,
		"partition %s is being filled from its follower and accepts no new records yet", l.p)
	e.RetryAfter = queueRetry
	return e
}

// Beyond returns which of a following log's own records its parent lacks, when that one began a history that gives
// offsets out again from parted on. It is an estimate for parents that do not report their Losses; see Missing.
func (l *Log) Beyond(history uint64, parted cluster.Offset) (from, until cluster.Offset) {
	l.view.RLock()
	defer l.view.RUnlock()
	from, until = l.view.hwm, l.view.hwm
	marks := l.marksLocked()
	for _, m := range slices.Backward(marks) {
		switch {
		case m.At > l.view.hwm:
		case m.History >= history:
			from, until = m.At, m.At
		case m.From >= parted:
			from = m.At
		case m.History > marks[0].History:
			// What was lost before this history may have come back in it, and be lost again. Rather all of it comes
			// twice.
			return max(marks[0].At, l.view.logStart), until
		default:
			return max(min(from, m.At+parted-m.From), l.view.logStart), until
		}
	}
	return max(from, l.view.logStart), max(until, l.view.logStart)
}
