package cluster

import (
	"regexp"
	"slices"
	"time"
)

// NodeStatus is the replicated verdict on a node, not its soft liveness.
type NodeStatus uint8

// The values of NodeStatus.
const (
	NodeAlive NodeStatus = iota + 1
	NodeDead
)

// String returns "alive" or "dead".
func (s NodeStatus) String() string {
	if s == NodeDead {
		return "dead"
	}
	return "alive"
}

// Node is the replicated record of a data node.
type Node struct {
	ID          NodeID
	StoreID     StoreID
	Incarnation Incarnation
	// Address is what others dial: host:port.
	Address  string
	Zone     string
	Status   NodeStatus
	Draining bool
	// DrainReason is the operator's note.
	DrainReason string
	// DrainRevision is the revision by which the present drain began; zero when the node is not draining.
	DrainRevision Revision
	// Voter names the controller on the same host; empty when there is none. Decommissioning the
	// node then removes that controller too.
	Voter ControllerName
	// DeadAt is when the verdict was proposed (leader's clock, for people and for
	// force_promote_after only); zero when alive.
	DeadAt time.Time
	// DeadHWMs are the last high watermarks that the node reported before the verdict, for
	// partitions with an outbound marker. Empty when alive.
	DeadHWMs []PartitionOffset
	// DeadHWMsUnknown says that who pronounced the verdict had never heard them: DeadHWMs says nothing.
	DeadHWMsUnknown bool
	// Unclaimed says that the cluster was restored from a backup and the node has not said yet which
	// copies it holds.
	Unclaimed bool
	// Maintenance says that no move to or from the node is begun, and that what it owns is not promoted
	// elsewhere. Only the operator sets and clears it.
	Maintenance       bool
	MaintenanceReason string
	// JoinedAt is when the node registered first.
	JoinedAt time.Time
	// Weight is how much the node should hold beside the others, 1 to MaxWeight. A node of weight 3 gets three
	// times the partitions of a node of weight 1. Zero means 1.
	Weight uint32
	// AliveSince is when the node joined or came back from its last verdict, by the proposer's clock.
	AliveSince time.Time
	// Flaps counts verdicts in a row that each came within FlapWindow after AliveSince.
	Flaps uint32
	// Stores are what the node can keep beside the log, by name.
	Stores []NodeStore
	// Labels are set by operators; AgentLabels come from the agent's configuration. See EffectiveLabels.
	Labels, AgentLabels Labels
	// DrainOverridesPins lets the current drain move pinned partitions.
	DrainOverridesPins bool
}

// Keeps returns the node's store of a name. Every node keeps the log, whose name is empty.
func (n Node) Keeps(store string) (NodeStore, bool) {
	if store == "" {
		return NodeStore{}, true
	}
	i := slices.IndexFunc(n.Stores, func(s NodeStore) bool { return s.Name == store })
	if i < 0 {
		return NodeStore{}, false
	}
	return n.Stores[i], true
}

// MaxWeight bounds a node's weight.
const MaxWeight = 1000

// FlapWindow is how long a node must have been alive for its next verdict not to count as a flap. All replicas must
// agree on it: changing it is a format change.
const FlapWindow = time.Hour

// Blocker is one thing that keeps a node from leaving.
type Blocker struct {
	// Reason is the label of naradplane_drain_blocked.
	Reason string
	// Partition is what it is about; nil when it is not about one. Count is of partitions, records or copies.
	Partition *PartitionID
	Count     int
	Text      string
	// Act says that waiting alone does not help: somebody must act.
	Act bool
}

// PartitionOffset is an offset in a partition.
type PartitionOffset struct {
	Partition PartitionID
	Offset    Offset
}

// Controller is the replicated record of a consensus member.
type Controller struct {
	Name    ControllerName
	RaftID  RaftID
	Address string
	StoreID StoreID
	// Learner is true until the member is caught up and promoted.
	Learner bool
}

// NodeStore is a store that a node has.
type NodeStore struct {
	Name string
	// Fits is equal where data can move: version, architecture and what else it needs.
	Fits string
	// BalanceOff is the default of Topic.BalanceOff for new topics of this store.
	BalanceOff bool
}

// LogStore is the name that people give the log, which every node has. Records leave it empty.
const LogStore = "log"

// MaxStores bounds the stores of a node, MaxFitsLen what it says of each.
const (
	MaxStores  = 64
	MaxFitsLen = 500
)

var storePattern = regexp.MustCompile(`^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$`)

// ValidateStoreName returns a ReasonInvalid error when name is not the legal name of a store beside the log.
func ValidateStoreName(name string) error {
	if !storePattern.MatchString(name) {
		return Invalid("store",
			"%q is not a valid store name: 1 to 63 of a-z, 0-9, '-', beginning and ending with a letter or digit", name)
	}
	if name == LogStore {
		return Invalid("store", "the name %s is reserved for the built-in store", name)
	}
	return nil
}

// ValidateStores returns a ReasonInvalid error unless stores are legal, and in the order of their names.
func ValidateStores(stores []NodeStore) error {
	if len(stores) > MaxStores {
		return Invalid("stores", "a node can have at most %d, got %d", MaxStores, len(stores))
	}
	for i, s := range stores {
		if err := ValidateStoreName(s.Name); err != nil {
			return err
		}
		if len(s.Fits) > MaxFitsLen {
			return Invalid("stores", "%s: its compatibility string is longer than %d bytes", s.Name, MaxFitsLen)
		}
		if i > 0 && stores[i-1].Name >= s.Name {
			return Invalid("stores", "%s is duplicated or out of order", s.Name)
		}
	}
	return nil
}
