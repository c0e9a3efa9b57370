package partitionlog

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// Fill describes how a log restores lost records from a follower: the follower's records [From, Until) are appended to
// the log starting at offset At. Other appends are refused meanwhile, so the log's length shows the fill's progress,
// and the follower knows which records not to copy back.
type Fill struct {
	Child cluster.TopicID
	// History is the history that lacks the records.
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

// fillsLocked returns the fills, sorted by At.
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

// Filling returns the newest fill and how many of its records have been restored, or false if there has never been a
// fill.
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

// resumeFill refuses ordinary appends if the newest fill is incomplete, and allows them otherwise.
func (l *Log) resumeFill() {
	f, restored, ok := l.Filling()
	l.queue.Lock()
	defer l.queue.Unlock()
	l.setFillingLocked(ok && restored < uint64(f.Until-f.From))
}

// BeginFill durably records a fill, and refuses ordinary appends until the fill is complete. It changes nothing while
// another fill is incomplete, or if the range was already restored in this history.
func (l *Log) BeginFill(ctx context.Context, f Fill) error {
	l.queue.Lock()
	if err := l.usableLocked(); err != nil {
		l.queue.Unlock()
		return err
	}
	l.setFillingLocked(true)
	reqs := l.queue.drainLocked()
	l.queue.Unlock()
	finish(reqs, 0, l.fillingError())
	defer l.resumeFill() // allows appends again if the fill was not recorded
	return l.change(ctx, func() error {
		// No append is in progress and any hidden tail is cut before the next one, so the fill starts at the HWM.
		if l.fillConflicts(f) {
			return l.saveStructural()
		}
		return l.save(l.changedState(func() {
			f.At = l.view.hwm
			l.view.setGroup(f.String(), position{used: l.view.written})
		}))
	})
}

func (l *Log) fillConflicts(f Fill) bool {
	l.view.RLock()
	defer l.view.RUnlock()
	return slices.ContainsFunc(l.fillsLocked(), func(old Fill) bool {
		repeated := old.History == f.History && old.Child == f.Child && old.From < f.Until && f.From < old.Until
		return repeated || old.From < old.Until && old.end() > l.view.hwm
	})
}

// AppendFill appends records of the current fill. Ordinary appends resume once the fill is complete.
func (l *Log) AppendFill(ctx context.Context, recs []store.Record) error {
	if err := l.saveStructural(); err != nil {
		return err
	}
	_, err := l.append(ctx, recs, true)
	l.resumeFill()
	return err
}

// saveStructural persists structural changes that an earlier save failed to write, for example on a full disk. A fill
// must be durable before its records are, because recovery uses it to tell which records were restored.
func (l *Log) saveStructural() error {
	l.view.RLock()
	seq := l.view.structuralSeq
	l.view.RUnlock()
	return l.save(seq)
}

// SkipFill drops the next n records from the newest fill, because the follower no longer has them.
func (l *Log) SkipFill(n uint64) error {
	defer l.resumeFill()
	return l.change(context.Background(), func() error {
		f, restored, ok := l.Filling()
		if !ok {
			return nil
		}
		return l.save(l.changedState(func() {
			l.view.deleteGroup(f.String())
			f.From += cluster.Offset(min(n, uint64(f.Until-f.From)-restored))
			l.view.setGroup(f.String(), position{used: l.view.written})
		}))
	})
}

func (l *Log) fillingError() error {
	e := cluster.Errorf(cluster.ReasonFrozen,
		"partition %s is being filled from its follower and accepts no new records yet", l.p)
	e.RetryAfter = queueRetry
	return e
}

// Beyond returns the range of this follower's offsets whose records its parent has lost, given that the parent began a
// new history that reuses the offsets starting at parted. It is an estimate for parents that do not report their
// Losses; see Missing.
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
			// Records lost earlier may have been restored in this history and then lost again. Return everything,
			// because duplicates are better than a loss.
			return max(marks[0].At, l.view.logStart), until
		default:
			return max(min(from, m.At+parted-m.From), l.view.logStart), until
		}
	}
	return max(from, l.view.logStart), max(until, l.view.logStart)
}
