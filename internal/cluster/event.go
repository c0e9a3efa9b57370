package cluster

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// ActorKind is the kind of party that issued a command.
type ActorKind uint8

// The values of ActorKind. They are persisted.
const (
	// ActorOperator is a client of the cluster or topic API.
	ActorOperator ActorKind = iota + 1
	// ActorLeader is the leading controller itself, when it plans moves, declares nodes dead or removes them.
	ActorLeader
	// ActorAgent is a node's agent.
	ActorAgent
)

// String returns "operator", "leader" or "agent".
func (k ActorKind) String() string {
	switch k {
	case ActorOperator:
		return "operator"
	case ActorLeader:
		return "leader"
	case ActorAgent:
		return "agent"
	}
	return "unknown"
}

// Actor identifies the issuer of a command, as far as it is known. Commands of older releases have the zero value.
type Actor struct {
	Kind ActorKind
	// Name is the name of the controller, node or operator. It may be empty.
	Name string
	// Verified means that Name was authenticated. Otherwise it is only the client's claim.
	Verified bool
	// Address is where the request came from, without the port; it may be empty.
	Address string
}

// String formats the actor for display: "leader ctl-1", "agent node-2", "operator alice@10.0.0.7", or "operator
// 10.0.0.7 (says alice)" if the name is unverified.
func (a Actor) String() string {
	if a.Kind == 0 {
		return "unknown"
	}
	out := a.Kind.String()
	switch {
	case a.Kind != ActorOperator:
		return strings.TrimSpace(out + " " + a.Name)
	case a.Name != "" && a.Verified && a.Address != "":
		return out + " " + a.Name + "@" + a.Address
	case a.Name != "" && a.Verified:
		return out + " " + a.Name
	}
	if a.Address != "" {
		out += " " + a.Address
	}
	if a.Name != "" {
		out += " (says " + a.Name + ")"
	}
	return out
}

// EventKind is the type of an event.
type EventKind uint8

// The kinds of events. Their values are persisted and appear in the API, so add new ones only at the end.
const (
	EventNodeJoined EventKind = iota + 1
	EventNodeRestarted
	EventNodeReturned
	EventNodeDead
	EventDrainBegun
	EventDrainCancelled
	EventNodeRemoved
	EventTopicCreated
	EventTopicDeleted
	EventSettingsChanged
	EventMoveStarted
	EventMoveCancelled
	EventMoveForced
	EventControllerAdded
	EventControllerPromoted
	EventControllerChanged
	EventControllerRemoved
	EventMaintenanceBegun
	EventMaintenanceEnded
	EventNodeForgotten
	EventCopyAdopted
	EventClusterRestored
	EventLevelRaised
	EventOlderCopy
	EventAccessChanged
	EventDirectoryAdopted
	EventDirectoryReleased
	EventPartitionReplaced
	EventCopyDiscarded
	EventTopicUpdated
	EventNodeLabeled
	EventPartitionPinned
	EventPartitionUnpinned
	EventCopyDeleted
	EventCutoverRequested
	EventAuditFailed
	EventFilesReplaced
)

var eventNames = [...]string{
	"", "node_joined", "node_restarted", "node_returned", "node_dead", "drain_begun", "drain_cancelled", "node_removed",
	"topic_created", "topic_deleted", "settings_changed", "move_started", "move_cancelled", "move_forced",
	"controller_added", "controller_promoted", "controller_changed", "controller_removed",
	"maintenance_begun", "maintenance_ended", "node_forgotten", "copy_adopted", "cluster_restored",
	"level_raised", "older_copy", "access_changed",
	"directory_adopted", "directory_released", "partition_replaced", "copy_discarded",
	"topic_updated", "node_labeled", "partition_pinned", "partition_unpinned",
	"copy_deleted", "cutover_requested", "audit_failed", "files_replaced",
}

// These prefixes start the lists of directories in the result of an EventNodeRemoved. The old copies come last, because
// an older CLI advises deleting every directory of a result that starts with RetainedCopiesPrefix.
const (
	ForeignFilesPrefix     = "keep the files that no move has copied, in "
	ReleasedServicesPrefix = "keep the files of released services in "
	RetainedCopiesPrefix   = "old copies remain in "
)

// EventKinds returns every kind, in order.
func EventKinds() []EventKind {
	out := make([]EventKind, 0, len(eventNames)-1)
	for k := 1; k < len(eventNames); k++ {
		out = append(out, EventKind(k))
	}
	return out
}

// String returns the kind's name, such as "drain_begun".
func (k EventKind) String() string {
	if k > 0 && int(k) < len(eventNames) {
		return eventNames[k]
	}
	return fmt.Sprintf("event_%d", uint8(k))
}

// Event is an entry in the audit log. Only commands that change the state have events, which are written in the same
// batch as the change.
type Event struct {
	// ID numbers events consecutively from 1. Readers resume from it.
	ID       uint64
	Revision Revision
	// At is the time by the proposer's clock. It is informational.
	At    time.Time
	Actor Actor
	Kind  EventKind
	// Subject is the affected node, topic, partition ("topic/index") or controller. It is empty for settings.
	Subject string
	// Nodes lists the affected nodes, sorted.
	Nodes []NodeID
	// Reason is the reason that the actor gave. It may be empty.
	Reason string
	// Result briefly describes the effect.
	Result string
}

// Concerns reports whether the event affects a node.
func (e Event) Concerns(id NodeID) bool { return slices.Contains(e.Nodes, id) }
