package partitionlog

import (
	"errors"
	"fmt"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// Reset describes the effect of moving a consumer group's offset on one partition.
type Reset struct {
	// From and To are the committed offsets before and after.
	From, To cluster.Offset
	// Again counts the acknowledged records that will be delivered again. Skipped counts the unacknowledged records
	// that will not be delivered.
	Again, Skipped uint64
	// Created means that the group did not exist before.
	Created bool
}

// ResetGroup durably sets a group's committed offset to the offset to, or to the log start if that is higher, and drops
// the group's acknowledgements above it. It creates the group if necessary. If dry is set, it only reports the effect.
//
// FROZEN, LIMIT and INVALID (to is beyond the HWM) mean that nothing changed. After any other error, the outcome is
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
	err = l.changeGroup(func() (err error) {
		// A structural change replaces both slots of the state file. Otherwise a power failure could restore the
		// previous state's acknowledgements; see withAcked.
		seq := l.changedState(func() {
			if r, err = l.resetLocked(group, to); err == nil {
				l.view.setGroup(group, position{offset: r.To, used: l.store.opts.Uptime()})
			}
		})
		if err != nil {
			return err
		}
		if err := l.save(seq); err != nil {
			return fmt.Errorf("set group %s of partition %s: %w", group, l.p, err)
		}
		return nil
	})
	if err != nil {
		return Reset{}, err
	}
	return r, nil
}

// resetLocked validates a reset and returns its effect, without applying it.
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

// resetOf returns the effect of moving a group from the position old to the offset to.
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

// OffsetAt returns the offset of the first record whose time is at or after ms, in Unix milliseconds, or the HWM if
// there is none. Record times need not be ascending.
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
