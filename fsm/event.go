package fsm

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/feature"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
)

// EventLimit is how many events are retained. All replicas must agree on it.
const EventLimit = 10_000

// routineLimit bounds routine events, which do not count toward EventLimit from feature.RoutineEventLimit.
const routineLimit = 5_000

// routine reports whether an event is of a kind that the cluster can produce in any number, without an operator.
func routine(e cluster.Event) bool {
	switch e.Kind {
	case cluster.EventCopyDeleted, cluster.EventNodeRestarted, cluster.EventNodeReturned, cluster.EventNodeDead:
		return true
	case cluster.EventMoveStarted:
		return e.Actor.Kind != cluster.ActorOperator
	}
	return false
}

// event records an event for the current command. It is written only if the command changes the state.
//
// A command without an actor comes from a release without events, and records no event. Replaying the command must
// produce the same state as under that release.
func (st *state) event(kind cluster.EventKind, subject, reason, result string, nodes ...cluster.NodeID) {
	if st.actor.Kind == 0 {
		return
	}
	nodes = slices.DeleteFunc(slices.Compact(slices.Sorted(slices.Values(nodes))),
		func(id cluster.NodeID) bool { return id == "" })
	st.pendingEvents = append(st.pendingEvents, cluster.Event{
		Revision: st.next, At: st.now, Actor: st.actor, Kind: kind, Subject: subject, Nodes: nodes, Reason: reason,
		Result: result,
	})
}

// reworded selects an event text that changed with feature.RewordedEvents. Below that level it returns the original,
// which older replicas write.
func (st *state) reworded(original, current string) string {
	if !st.has(feature.RewordedEvents) {
		return original
	}
	return current
}

// writeEvents assigns ids to the current command's events, writes them, and trims the log.
func (st *state) writeEvents() {
	for _, e := range st.pendingEvents {
		e.ID = max(e.ID, st.newestEvent()+1) // only a restore presets an ID
		st.events = append(st.events, e)
		st.set(key64(prefixEvent, e.ID), marshal(eventRecord(e)))
	}
	if len(st.pendingEvents) > 0 && len(st.events) > routineLimit {
		st.trimEvents()
	}
	st.pendingEvents = nil
}

// trimEvents deletes the oldest events of each class that exceed its limit.
func (st *state) trimEvents() {
	routines, others := -routineLimit, -EventLimit
	excess := func(e cluster.Event) *int {
		if st.has(feature.RoutineEventLimit) && routine(e) {
			return &routines
		}
		return &others
	}
	for _, e := range st.events {
		*excess(e)++
	}
	st.events = slices.DeleteFunc(st.events, func(e cluster.Event) bool {
		n := excess(e)
		if *n <= 0 {
			return false
		}
		*n--
		st.delete(key64(prefixEvent, e.ID))
		return true
	})
}

// RetainedEvents returns the number of events in the log.
func (r Reader) RetainedEvents() int { return len(r.st.events) }

// noteEvents writes events under the current revision. It skips those that a retry repeats.
func (st *state) noteEvents(c *storagev1.NoteEvents) Result {
	for _, n := range c.GetEvents() {
		kind := cluster.EventKind(n.GetKind())
		if !slices.ContainsFunc(st.events, func(e cluster.Event) bool {
			return e.Kind == kind && e.Subject == n.GetSubject() && e.Result == n.GetResult()
		}) {
			st.event(kind, n.GetSubject(), n.GetReason(), n.GetResult(), cluster.Names[cluster.NodeID](n.GetNodes())...)
		}
	}
	for i := range st.pendingEvents {
		st.pendingEvents[i].Revision = st.revision
	}
	st.writeEvents()
	return Result{}
}

// newestEvent returns the ID of the last event, or zero.
func (st *state) newestEvent() uint64 {
	if len(st.events) == 0 {
		return 0
	}
	return st.events[len(st.events)-1].ID
}

// byOperator reports whether an operator issued the current command.
func (st *state) byOperator() bool { return st.actor.Kind == cluster.ActorOperator }

// Relief of a disk with many small partitions must not displace the other events, so its moves get an event only while
// fewer than reliefEventBurst events of any kind are younger than reliefEventWindow.
const (
	reliefEventBurst  = 200
	reliefEventWindow = 10 * time.Minute
)

// notesRelief reports whether a move with this reason relieves a full disk and gets an event.
func (st *state) notesRelief(reason string) bool {
	oldest := len(st.events) - reliefEventBurst
	return st.has(feature.ReliefEvents) && cluster.OriginOf(reason) == cluster.ByRelief &&
		(oldest < 0 || st.now.Sub(st.events[oldest].At) >= reliefEventWindow)
}

// Events returns up to limit matching events with ids above after, oldest first. A zero limit means no limit, and a nil
// match accepts all. It also returns the oldest and newest retained ids, which are zero if there are no events.
func (r Reader) Events(
	after uint64, limit int, match func(cluster.Event) bool,
) (out []cluster.Event, oldest, newest uint64) {
	all := r.st.events
	if len(all) == 0 {
		return nil, 0, 0
	}
	from, _ := slices.BinarySearchFunc(all, after+1, func(e cluster.Event, id uint64) int {
		return cmp.Compare(e.ID, id)
	})
	for _, e := range all[from:] {
		if match != nil && !match(e) {
			continue
		}
		if out = append(out, e); limit > 0 && len(out) == limit {
			break
		}
	}
	return out, all[0].ID, all[len(all)-1].ID
}

// actorRecord encodes an event's actor. It returns a record even for the zero actor, so that all releases store the
// same bytes.
func actorRecord(a cluster.Actor) *storagev1.ActorRecord {
	return &storagev1.ActorRecord{Kind: uint32(a.Kind), Name: a.Name, Verified: a.Verified, Address: a.Address}
}

// ActorRecord encodes a command's actor. It returns nil for the zero actor.
func ActorRecord(a cluster.Actor) *storagev1.ActorRecord {
	if a.Kind == 0 {
		return nil
	}
	return actorRecord(a)
}

func actor(r *storagev1.ActorRecord) cluster.Actor {
	return cluster.Actor{
		Kind: cluster.ActorKind(r.GetKind()), Name: r.GetName(), Verified: r.GetVerified(), Address: r.GetAddress(),
	}
}

func eventRecord(e cluster.Event) *storagev1.EventRecord {
	return &storagev1.EventRecord{
		Revision: uint64(e.Revision), At: nanos(e.At), Actor: actorRecord(e.Actor), Kind: uint32(e.Kind),
		Subject: e.Subject, Reason: e.Reason, Result: e.Result, Nodes: cluster.Names[string](e.Nodes),
	}
}

func event(r *storagev1.EventRecord) cluster.Event {
	return cluster.Event{
		Revision: cluster.Revision(r.GetRevision()), At: fromNanos(r.GetAt()), Actor: actor(r.GetActor()),
		Kind:    cluster.EventKind(r.GetKind()),
		Subject: r.GetSubject(), Reason: r.GetReason(), Result: r.GetResult(),
		Nodes: cluster.Names[cluster.NodeID](r.GetNodes()),
	}
}

// settingsChanges lists the changed settings as "key: old → new". It iterates over the record's fields, so that a new
// setting needs no code here.
func settingsChanges(before, after cluster.Settings) string {
	complete := func(s cluster.Settings) protoreflect.Message {
		r := SettingsRecord(s)
		r.ReclaimAdoptedAfter = new(int64(s.ReclaimAdoptedAfter))
		return r.ProtoReflect()
	}
	a, b := complete(before), complete(after)
	fields := a.Descriptor().Fields()
	var out []string
	for i := range fields.Len() {
		f := fields.Get(i)
		if old, now := a.Get(f), b.Get(f); !old.Equal(now) {
			out = append(out, fmt.Sprintf("%s: %s → %s", f.Name(), settingText(f, old), settingText(f, now)))
		}
	}
	return strings.Join(out, ", ")
}

// settingText formats a setting's value. Signed integers are durations.
func settingText(f protoreflect.FieldDescriptor, v protoreflect.Value) string {
	if f.Kind() == protoreflect.Int64Kind {
		return time.Duration(v.Int()).String()
	}
	if f.Name() == "rebalance_window" {
		return cmp.Or(v.String(), "always")
	}
	return fmt.Sprint(v.Interface())
}
