package partitionlog

import (
	"errors"
	"fmt"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// Reset is what setting a group back or forward does on one partition.
type Reset struct {
	// From and To are the committed offsets before and after.
	From, To cluster.Offset
	// Again counts the records that the group had acknowledged and gets again, Skipped those that it had not and is
	// passed over.
	Again, Skipped uint64
	// Created says that there was no such group.
	Created bool
}

// ResetGroup puts a group's committed offset at to, durably, and forgets what it has acknowledged from there on. What
// lies before the log start is the log start. A group that there is not begins there. With dry nothing changes.
//
// FROZEN, LIMIT and INVALID (to is beyond the HWM) say that nothing has changed. After other errors the outcome is
// unknown.
func (l *Log) ResetGroup(group string, to cluster.Offset, dry bool) (r Reset, err error) {
	if err := cluster.ValidateGroupName(group); err != nil {
		return Reset{}, err
	}
	if dry {
		l.view.RLock()
		defer l.view.RUnlock()
		return l.resetLocked(group, to)
	}
	// A freeze waits for the write lock before its manifest is made. So a move brings along each position that was set,
	// and none is set that it would leave behind.
	if err := l.lock(); err != nil {
		return Reset{}, err
	}
	defer func() { <-l.write }()
	if err := l.checkOpen(); err != nil {
		return Reset{}, err
	}
	if t := l.Frozen(); t != nil {
		return Reset{}, frozenError(l.p, *t)
	}
	// It counts as a change of shape, which makes a new file: a power cut must not bring back what the state before had
	// as acknowledged.
	seq := l.changedState(func() {
		if r, err = l.resetLocked(group, to); err == nil {
			l.setGroupLocked(group, position{offset: r.To, used: l.store.opts.Uptime()})
		}
	})
	if err != nil {
		return Reset{}, err
	}
	if err := l.save(seq); err != nil {
		return Reset{}, fmt.Errorf("set group %s of partition %s: %w", group, l.p, err)
	}
	// Invariant I10: a source that was suspended must not confirm what a promoted destination can't have.
	if !l.leased() {
		return Reset{}, l.fenced()
	}
	return r, nil
}

// resetLocked says what a reset would do.
func (l *Log) resetLocked(group string, to cluster.Offset) (Reset, error) {
	g, ok := l.view.groups[group]
	switch {
	case to > l.view.hwm:
		return Reset{}, cluster.Invalid("to", "offset %d is beyond the end, which is %d", to, l.view.hwm)
	case !ok && len(l.view.groups) >= MaxGroups:
		return Reset{}, tooManyGroups()
	}
	r := resetOf(l.clampLocked(g), max(to, l.view.logStart))
	r.Created = !ok
	return r, nil
}

// resetOf says what becomes of a group's records when it is put from old to an offset.
func resetOf(old position, to cluster.Offset) Reset {
	r := Reset{From: old.offset, To: to}
	if to < old.offset {
		r.Again = uint64(old.offset - to)
	} else {
		r.Skipped = uint64(to - old.offset)
	}
	for _, x := range old.acked {
		below := min(max(to, x.From), x.To)
		r.Skipped -= uint64(below - x.From)
		r.Again += uint64(x.To - below)
	}
	return r
}

// OffsetAt returns the first record that is not older than a time in milliseconds; the HWM without one. Records' times
// need not ascend.
func (l *Log) OffsetAt(ms int64) (cluster.Offset, error) {
	from := cluster.Offset(0)
	// Unreadable records directly before the match may match too.
	damaged := unknownEnd
	for {
		l.view.RLock()
		hwm := l.view.hwm
		from = max(from, l.view.logStart)
		for i, g := range l.view.segs {
			if g.last >= ms || i+1 == len(l.view.segs) {
				from = max(from, g.base)
				break
			}
		}
		l.view.RUnlock()
		records, err := l.Read(from, 10_000, 4<<20)
		if d, ok := errors.AsType[Damage](err); ok {
			damaged = min(damaged, d.From)
			from = d.To
			continue
		}
		if err != nil || len(records) == 0 {
			return min(hwm, damaged), err
		}
		for _, r := range records {
			if r.Time >= ms {
				return min(r.Offset, damaged), nil
			}
			damaged = unknownEnd
		}
		from = records[len(records)-1].Offset + 1
	}
}
