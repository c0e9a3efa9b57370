package cluster

import (
	"net"
	"regexp"
	"slices"
	"time"
)

// NodeStatus is the replicated record of whether a node was declared dead. It does not reflect recent heartbeats.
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
	// Address is the host:port that other daemons dial.
	Address  string
	Zone     string
	Status   NodeStatus
	Draining bool
	// DrainReason is the operator's note.
	DrainReason string
	// DrainRevision is the revision at which the current drain began, or zero if the node is not draining.
	DrainRevision Revision
	// Voter names the controller on the same host; empty when there is none. Decommissioning the
	// node then removes that controller too.
	Voter ControllerName
	// DeadAt is when the node was declared dead, by the leader's clock. No safety rule depends on it. It is zero while
	// the node is alive.
	DeadAt time.Time
	// DeadHWMs are the last high watermarks that the node reported before it was declared dead, for partitions with an
	// outbound marker. It is empty while the node is alive.
	DeadHWMs []PartitionOffset
	// DeadHWMsUnknown means that the leader declared the node dead without having received a report. DeadHWMs is then
	// meaningless.
	DeadHWMsUnknown bool
	// Unclaimed means that the node has not reported its copies since the controllers were restored from a backup.
	Unclaimed bool
	// Maintenance prevents new moves to the node and forced promotions of the node's partitions. Moves off the node are
	// prevented too, unless Evacuating or DrainOverridesMaintenance is set. Only an operator changes this flag.
	Maintenance       bool
	MaintenanceReason string
	// JoinedAt is when the node first registered.
	JoinedAt time.Time
	// Weight is the node's capacity relative to the others, from 1 to MaxWeight. A node of weight 3 gets three times
	// the partitions of a node of weight 1. Zero means 1.
	Weight uint32
	// AliveSince is when the node joined or last returned from being dead, by the proposer's clock.
	AliveSince time.Time
	// Flaps counts how many times in a row the node was declared dead within FlapWindow of returning.
	Flaps uint32
	// Stores lists the node's stores other than the log, sorted by name.
	Stores []NodeStore
	// Labels are set by operators; AgentLabels come from the agent's configuration. See EffectiveLabels.
	Labels, AgentLabels Labels
	// DrainOverridesPins lets the current drain move pinned partitions.
	DrainOverridesPins bool
	// DrainOverridesMaintenance means that the decommission was requested during the node's maintenance, and therefore
	// proceeds. A maintenance that begins during a decommission pauses it instead.
	DrainOverridesMaintenance bool
	// Evacuating means that the node's drain is part of its maintenance: the node stays a member, and its partitions
	// return afterwards. Draining and Maintenance are both set.
	Evacuating bool
	// EvacuationForced means that an operator accepts the loss of the quorum while the node's host is down.
	EvacuationForced bool
	// Rejoined means that the node is draining because its data directory has registered again after its decommission.
	Rejoined bool
}

// Statement is a node's statement that the cluster needs nothing on it. The zero value is no statement.
type Statement struct {
	// Drain is the Node.DrainRevision of the decommission that the statement is for.
	Drain Revision
	// Seen is the revision that the node had seen before it examined its disk.
	Seen Revision
}

// Holds reports whether the statement is still true of n, whose moves last changed at the revision lastMove. A node
// accepts records again when its drain is cancelled, and any later move may have left a copy on it.
func (s Statement) Holds(n Node, lastMove Revision) bool {
	return n.Decommissioning() && s.Drain == n.DrainRevision && s.Seen >= max(lastMove, s.Drain)
}

// Decommissioning reports whether the node is removed once it is drained.
func (n Node) Decommissioning() bool { return n.Draining && !n.Evacuating }

// KeepsPartitions reports whether maintenance prevents moves off the node.
func (n Node) KeepsPartitions() bool {
	return n.Maintenance && !n.Evacuating && !n.DrainOverridesMaintenance
}

// Hosts reports whether a controller runs on the node's host: agent.voter names it, or the two have the same name or
// the same host in their addresses. Loopback does not count, because all daemons of a local cluster share it.
func (n Node) Hosts(name ControllerName, address string) bool {
	own, _, _ := net.SplitHostPort(n.Address)
	other, _, _ := net.SplitHostPort(address)
	sameHost := own == other && own != "" && own != "localhost" && !net.ParseIP(own).IsLoopback()
	return name == n.Voter || string(name) == string(n.ID) || sameHost
}

// Keeps returns the node's store with the given name, or false if it has none. Every node has the log, whose name is
// empty.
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

// FlapWindow is how long a node must stay alive for its next death not to count as a flap. All replicas must agree on
// it, so changing it is a format change.
const FlapWindow = time.Hour

// Blocker is one reason why a node cannot be removed.
type Blocker struct {
	// Reason is the label of naradplane_drain_blocked.
	Reason string
	// Partition is the affected partition, if there is exactly one. Count is a number of partitions, records or copies.
	Partition *PartitionID
	Count     int
	Text      string
	// Act means that the blocker does not clear without an operator's action.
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

// NodeStore describes a store that is configured on a node.
type NodeStore struct {
	Name string
	// Fits is the store's compatibility string, such as its version and architecture. Data moves only between nodes
	// with equal values.
	Fits string
	// BalanceOff is the default of Topic.BalanceOff for new topics of this store.
	BalanceOff bool
	// WarmFits is Fits without the properties that a standby can check the data against. It is empty if there are none.
	WarmFits string
	// Units lists the systemd unit files of the store's packages on the node, separated by spaces.
	Units string
	// Imports means that the node's agent knows Topic.Imported, and therefore protects the data of such a topic.
	Imports bool
	// Address is where clients reach the store's service, as PublishedAddress returns it. It may be empty.
	Address string
}

// FitsWarm reports whether a warm move that an operator starts may carry data between two nodes' stores. If their Fits
// differ, the destination's agent refuses any other method.
func (s NodeStore) FitsWarm(other NodeStore) bool {
	return s.Fits == other.Fits || s.WarmFits != "" && s.WarmFits == other.WarmFits
}

// LogStore is the user-facing name of the built-in log, which every node has. Records use the empty string instead.
const LogStore = "log"

// MaxStores limits the stores of a node. MaxFitsLen limits the length of NodeStore.Fits.
const (
	MaxStores  = 64
	MaxFitsLen = 500
)

var storePattern = regexp.MustCompile(`^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$`)

// ValidateStoreName returns a ReasonInvalid error unless name is valid for a store other than the log.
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

// ValidateStores returns a ReasonInvalid error unless the stores are valid and sorted by name.
func ValidateStores(stores []NodeStore) error {
	if len(stores) > MaxStores {
		return Invalid("stores", "a node can have at most %d, got %d", MaxStores, len(stores))
	}
	for i, s := range stores {
		if err := ValidateStoreName(s.Name); err != nil {
			return err
		}
		if max(len(s.Fits), len(s.WarmFits), len(s.Units)) > MaxFitsLen {
			return Invalid("stores", "%s: its compatibility string is longer than %d bytes", s.Name, MaxFitsLen)
		}
		if i > 0 && stores[i-1].Name >= s.Name {
			return Invalid("stores", "%s is duplicated or out of order", s.Name)
		}
	}
	return nil
}
