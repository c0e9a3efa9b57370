package partitionlog

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

const (
	// MaxGroups bounds the consumer groups of one partition. More are refused with LIMIT.
	MaxGroups = 10_000
	// MaxAckedRanges bounds the ranges that are kept of what one group has acknowledged out of order,
	// maxPartitionRanges those of all groups together: each commit writes them. The lowest are kept, since the newest
	// gaps are mostly records in work.
	MaxAckedRanges     = 1_000
	maxPartitionRanges = 10_000
)

// position is where a consumer group stands.
type position struct {
	// offset is the committed offset.
	offset cluster.Offset
	// acked was acknowledged out of order, above offset. It is replaced, and never changed.
	acked cluster.OffsetRanges
	// used is when the group was used last, or its copy opened, as Options.Uptime. idle is how long it had been idle by
	// then.
	used, idle time.Duration
}

// idleAt returns for how long nobody had used the group at a time, in whole minutes.
func (g position) idleAt(at time.Duration) time.Duration {
	return (g.idle + max(at-g.used, 0)) / time.Minute * time.Minute
}

func (l *Log) setGroupLocked(name string, g position) {
	l.view.ranges += len(g.acked) - len(l.view.groups[name].acked)
	l.view.groups[name] = g
}

// restoreGroups takes the groups from a state file. They are clamped when the log's ends are known.
func (l *Log) restoreGroups(st *state) {
	for _, g := range st.Groups {
		l.setGroupLocked(g.Group, position{offset: g.Offset, used: l.view.written})
	}
	for _, more := range st.Progress {
		if g, ok := l.view.groups[more.Group]; ok {
			g.acked, g.idle = more.Acked, more.Idle
			l.setGroupLocked(more.Group, g)
		}
	}
}

// clampLocked returns g as far as the log reaches. Invariant I4: what is acknowledged lies below the HWM, so that no
// record that is yet to be written is passed over.
func (l *Log) clampLocked(g position) position {
	g.offset = min(max(g.offset, l.view.logStart), l.view.hwm)
	g.acked = g.acked.Within(g.offset, l.view.hwm)
	if len(g.acked) > 0 && g.acked[0].From == g.offset {
		g.offset, g.acked = g.acked[0].To, g.acked[1:]
	}
	return g
}

// groupsLocked returns all groups by name, and of those that have more than a committed offset the rest.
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

// Position returns the group's committed offset, between log start and HWM, and what it has acknowledged above that;
// false without the group. The ranges are not to be changed.
func (l *Log) Position(group string) (cluster.Offset, cluster.OffsetRanges, bool) {
	l.view.RLock()
	defer l.view.RUnlock()
	g, ok := l.view.groups[group]
	g = l.clampLocked(g)
	return g.offset, g.acked, ok
}

// Commit makes a group, if there is none, sets its committed offset and what it has acknowledged above that, clamped to
// [log start, HWM], and makes both durable; concurrent calls share a sync. The committed offset never goes back: a
// lower one changes nothing. acked has all that the group has acknowledged, now and before; the log keeps the slice,
// and remembers its lowest MaxAckedRanges ranges. Commits go on during a freeze.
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
	// An equal position may still be on its way to the disk: save waits for it.
	seq := l.view.seq
	if !ok || g.offset > old.offset || g.offset == old.offset && !slices.Equal(g.acked, old.acked) {
		l.setGroupLocked(group, g)
		l.view.seq++
		seq = l.view.seq
	}
	l.view.Unlock()
	return l.save(seq)
}

// Use says that somebody uses a group, and reports whether it exists. Who has used a group may go on with it for a
// while: it does not expire.
func (l *Log) Use(group string) bool {
	l.view.Lock()
	g, ok := l.view.groups[group]
	if !ok {
		l.view.Unlock()
		return false
	}
	// What the state file has of an earlier idleness would count after a crash.
	stored := g.idleAt(l.view.written) > 0
	g.used, g.idle = l.store.opts.Uptime(), 0
	l.view.groups[group] = g
	if stored {
		l.view.seq++
	}
	seq := l.view.seq
	l.view.Unlock()
	if stored {
		_ = l.save(seq) // whoever can't write this can't acknowledge either, and hears of it then
	}
	return true
}

// DeleteGroup forgets a group durably, and reports whether there was one. Under its name a new one may begin.
func (l *Log) DeleteGroup(group string) (bool, error) {
	if err := l.checkOpen(); err != nil {
		return false, err
	}
	if _, _, ok := l.Position(group); !ok {
		return false, nil
	}
	return true, l.save(l.changedState(func() { l.forgetLocked(group) }))
}

func (l *Log) forgetLocked(group string) {
	l.view.ranges -= len(l.view.groups[group].acked)
	delete(l.view.groups, group)
}

// Group describes a consumer group.
type Group struct {
	Name string
	// Left is how many records the group has not acknowledged.
	Left uint64
	Idle time.Duration
}

// Groups returns the consumer groups.
func (l *Log) Groups() []Group {
	l.view.RLock()
	defer l.view.RUnlock()
	out := make([]Group, 0, len(l.view.groups))
	for name, g := range l.view.groups {
		if isNote(name) {
			continue
		}
		g = l.clampLocked(g)
		left := uint64(l.view.hwm - g.offset)
		for _, r := range g.acked {
			left -= uint64(r.To - r.From)
		}
		out = append(out, Group{Name: name, Left: left, Idle: g.idleAt(l.store.opts.Uptime())})
	}
	return out
}

// GroupOf names a consumer group of a topic.
type GroupOf struct {
	Topic cluster.TopicID
	Group string
}

// Left adds up what the consumer groups have not acknowledged of the partitions that are open here.
func (s *Store) Left() map[GroupOf]uint64 {
	left := map[GroupOf]uint64{}
	for _, sl := range s.allSlots() {
		if l := sl.open(); l != nil {
			for _, g := range l.Groups() {
				left[GroupOf{l.p.Topic, g.Name}] += g.Left
			}
		}
	}
	return left
}

// expireGroups forgets the groups that nobody has used for so long. Now and then it writes down how long the others are
// idle, so that restarts do not keep them for ever.
func (l *Log) expireGroups(after time.Duration) error {
	if after <= 0 || l.usable() != nil || l.Frozen() != nil {
		return nil
	}
	now := l.store.opts.Uptime()
	var expired []string
	l.view.Lock()
	for name, g := range l.view.groups {
		if g.idleAt(now) >= after && !isNote(name) {
			expired = append(expired, name)
			l.forgetLocked(name)
		}
	}
	if len(expired) == 0 && (len(l.view.groups) == 0 || now-l.view.written < max(after/100, time.Minute)) {
		l.view.Unlock()
		return nil
	}
	l.view.seq++
	seq := l.view.seq
	if len(expired) > 0 {
		l.view.shape = seq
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
	return limit("groups", "a partition has at most %d; delete unused ones (naradctl-plane group list TOPIC), "+
		"or let them expire sooner (agent.expire_groups_after)", MaxGroups)
}
