package partitionlog

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

const (
	// MaxGroups limits the consumer groups of one partition. Creating more fails with LIMIT.
	MaxGroups = 10_000
	// MaxAckedRanges limits the ranges of out-of-order acknowledgements stored per group, and maxPartitionRanges those
	// stored per partition, because every commit writes them all. The lowest ranges are stored: the newest gaps are
	// mostly records that are still being processed.
	MaxAckedRanges     = 1_000
	maxPartitionRanges = 10_000
)

// position is a consumer group's progress.
type position struct {
	// offset is the committed offset.
	offset cluster.Offset
	// acked holds the offsets above offset that were acknowledged out of order. The slice is immutable.
	acked cluster.OffsetRanges
	// used is the Options.Uptime at which the group was last used or its log was opened. idle is the idle time that the
	// group had accumulated by then.
	used, idle time.Duration
}

// idleAt returns how long the group has been unused at the given uptime, in whole minutes.
func (g position) idleAt(at time.Duration) time.Duration {
	return (g.idle + max(at-g.used, 0)) / time.Minute * time.Minute
}

// groupTable holds a log's consumer groups and notes. It is guarded by the view lock.
type groupTable struct {
	groups map[string]position
	// ranges is the total number of out-of-order acknowledged ranges in all groups.
	ranges int
}

func (t *groupTable) setGroup(name string, g position) {
	t.ranges += len(g.acked) - len(t.groups[name].acked)
	t.groups[name] = g
}

func (t *groupTable) deleteGroup(name string) {
	t.ranges -= len(t.groups[name].acked)
	delete(t.groups, name)
}

// restoreGroups loads the groups from a state file. recoverEnds clamps them once the log's bounds are known.
func (l *Log) restoreGroups(st *state) {
	for _, g := range st.Groups {
		l.view.setGroup(g.Group, position{offset: g.Offset, used: l.view.written})
	}
	for _, more := range st.Progress {
		if g, ok := l.view.groups[more.Group]; ok {
			g.acked, g.idle = more.Acked, more.Idle
			l.view.setGroup(more.Group, g)
		}
	}
}

// clampLocked limits g to the log's bounds. Invariant I4: acknowledgements stay below the HWM, so that the group cannot
// skip records that are appended later.
func (l *Log) clampLocked(g position) position {
	g.offset = min(max(g.offset, l.view.logStart), l.view.hwm)
	g.acked = g.acked.Within(g.offset, l.view.hwm)
	if len(g.acked) > 0 && g.acked[0].From == g.offset {
		g.offset, g.acked = g.acked[0].To, g.acked[1:]
	}
	return g
}

// groupsLocked returns the committed offsets of all groups, and the progress of those that have out-of-order
// acknowledgements or idle time. Both are sorted by name.
func (l *Log) groupsLocked(at time.Duration) ([]store.GroupOffset, []store.GroupProgress) {
	offsets := make([]store.GroupOffset, 0, len(l.view.groups))
	var more []store.GroupProgress
	for name, g := range l.view.groups {
		g = l.clampLocked(g)
		offsets = append(offsets, store.GroupOffset{Group: name, Offset: g.offset})
		if idle := g.idleAt(at); len(g.acked) > 0 || idle > 0 {
			more = append(more, store.GroupProgress{Group: name, Acked: g.acked, Idle: idle})
		}
	}
	slices.SortFunc(offsets, func(a, b store.GroupOffset) int { return strings.Compare(a.Group, b.Group) })
	slices.SortFunc(more, func(a, b store.GroupProgress) int { return strings.Compare(a.Group, b.Group) })
	return offsets, more
}

// Position returns a group's committed offset, between the log start and the HWM, and the ranges that it has
// acknowledged above that. It returns false if the group does not exist. The caller must not modify the ranges.
func (l *Log) Position(group string) (cluster.Offset, cluster.OffsetRanges, bool) {
	l.view.RLock()
	defer l.view.RUnlock()
	g, ok := l.view.groups[group]
	g = l.clampLocked(g)
	return g.offset, g.acked, ok
}

// Commit durably sets a group's committed offset and the ranges acknowledged above it, creating the group if necessary.
// Both are clamped to [log start, HWM]. An offset below the committed one changes nothing.
//
// acked must include the group's earlier acknowledgements. The log retains the slice, and keeps only its lowest
// MaxAckedRanges ranges. Concurrent calls share a sync.
//
// Commits are accepted during a freeze. If the move then loses one, its records are only delivered again.
func (l *Log) Commit(group string, off cluster.Offset, acked cluster.OffsetRanges) error {
	if err := cluster.ValidateGroupName(group); err != nil {
		return err
	}
	if err := l.checkOpen(); err != nil {
		return err
	}
	l.view.Lock()
	old, ok := l.view.groups[group]
	if !ok && len(l.view.groups) >= MaxGroups {
		l.view.Unlock()
		return tooManyGroups()
	}
	g := l.clampLocked(position{offset: off, acked: acked, used: old.used, idle: old.idle})
	if !ok {
		g.used = l.store.opts.Uptime()
	}
	room := min(MaxAckedRanges, max(maxPartitionRanges-l.view.ranges+len(old.acked), 0))
	g.acked = g.acked[:min(len(g.acked), room)]
	old = l.clampLocked(old)
	// Call save even if the position is unchanged, because an earlier commit of it may not be durable yet.
	seq := l.view.seq
	if !ok || g.offset > old.offset || g.offset == old.offset && !slices.Equal(g.acked, old.acked) {
		l.view.setGroup(group, g)
		l.view.seq++
		seq = l.view.seq
	}
	l.view.Unlock()
	return l.save(seq)
}

// Use resets a group's idle time, which postpones its expiry, and reports whether the group exists.
func (l *Log) Use(group string) bool {
	l.view.Lock()
	g, ok := l.view.groups[group]
	if !ok {
		l.view.Unlock()
		return false
	}
	// If the state file records idle time for the group, rewrite it. Otherwise a crash would restore that idle time.
	stored := g.idleAt(l.view.written) > 0
	g.used, g.idle = l.store.opts.Uptime(), 0
	l.view.groups[group] = g
	if stored {
		l.view.seq++
	}
	seq := l.view.seq
	l.view.Unlock()
	if stored {
		_ = l.save(seq) // if the disk is failing, the caller's next commit reports it
	}
	return true
}

// DeleteGroup durably deletes a group and reports whether it existed. Its name can be reused. FROZEN and NOT_OWNER mean
// that nothing changed.
func (l *Log) DeleteGroup(group string) (existed bool, err error) {
	err = l.changeGroup(func() error {
		if _, _, existed = l.Position(group); !existed {
			return l.saveStructural() // an earlier deletion may have failed to save
		}
		return l.save(l.changedState(func() { l.view.deleteGroup(group) }))
	})
	return existed, err
}

// Group describes a consumer group.
type Group struct {
	Name string
	// Left is how many records the group has not acknowledged.
	Left uint64
	Idle time.Duration
}

// Groups returns the consumer groups.
func (l *Log) Groups() []Group { return l.Backlog().Groups }

// GroupOf names a consumer group of a topic.
type GroupOf struct {
	Topic cluster.TopicID
	Group string
}

// Left returns each consumer group's unacknowledged records, summed over the partitions that are open in this store.
func (s *Store) Left() map[GroupOf]uint64 {
	left := map[GroupOf]uint64{}
	for _, ps := range s.allStates() {
		if l := ps.open(); l != nil {
			for _, g := range l.Groups() {
				left[GroupOf{l.p.Topic, g.Name}] += g.Left
			}
		}
	}
	return left
}

// expireGroups deletes the groups that have been idle for at least after. It also saves the idle times of the others
// periodically, so that frequent restarts do not prevent expiry.
func (l *Log) expireGroups(after time.Duration) error {
	if after <= 0 {
		return nil
	}
	return l.maintain(func() error { return l.deleteIdleGroups(after) })
}

func (l *Log) deleteIdleGroups(after time.Duration) error {
	l.view.RLock()
	none := len(l.view.groups) == 0
	l.view.RUnlock()
	if none {
		return nil
	}
	now := l.store.opts.Uptime()
	var expired []string
	l.view.Lock()
	for name, g := range l.view.groups {
		if g.idleAt(now) >= after && !isNote(name) {
			expired = append(expired, name)
			l.view.deleteGroup(name)
		}
	}
	if len(expired) == 0 && now-l.view.written < max(after/100, time.Minute) {
		l.view.Unlock()
		return nil
	}
	l.view.seq++
	seq := l.view.seq
	if len(expired) > 0 {
		l.view.structuralSeq = seq
	}
	l.view.Unlock()
	if len(expired) > 0 {
		slices.Sort(expired)
		l.store.opts.GroupsExpired(l.p, expired)
	}
	if err := l.save(seq); err != nil {
		return fmt.Errorf("consumer groups of partition %s: %w", l.p, err)
	}
	return nil
}

func tooManyGroups() error {
	return limit("groups", "a partition has at most %d; delete unused ones (%s), or let them expire sooner "+
		"(agent.expire_groups_after)", MaxGroups, cmdline.GroupList.With("TOPIC"))
}
