// Package wire converts between the domain types of internal/cluster and the API messages of naradplane.v1.
//
// The package does not validate: a client's message is checked where it is used. Fields that are hidden from clients (a
// handoff's nonce hash and incarnation) are not part of the messages and convert back as zero.
//
// A domain error travels as a Connect code and one ErrorDetail; clients branch on the detail's reason, never on text.
// An error without a detail (a broken connection, a deadline, a cancelled call) never becomes a domain error: for a
// mutation it means that the outcome is unknown (invariant I8), while a domain error is a definite answer.
//
// All functions are pure and safe for concurrent use. A nil message converts to a zero value.
package wire

import (
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// MaxMessageBytes bounds one message that a client of the controllers reads. The largest is the watch event for
// creating a topic with cluster.MaxPartitions partitions.
const MaxMessageBytes = 64 << 20

// TimeToProto returns nil for the zero time.
func TimeToProto(t time.Time) *timestamppb.Timestamp {
	if t.IsZero() {
		return nil
	}
	return timestamppb.New(t)
}

// TimeFromProto returns the zero time for nil, else a time in UTC.
func TimeFromProto(t *timestamppb.Timestamp) time.Time {
	if t == nil {
		return time.Time{}
	}
	return t.AsTime()
}

// durationToProto returns nil for zero, which the messages read as "absent".
func durationToProto(d time.Duration) *durationpb.Duration {
	if d == 0 {
		return nil
	}
	return durationpb.New(d)
}

// PartitionToProto leaves the topic's name empty; see PartitionWithTopic.
func PartitionToProto(p cluster.PartitionID) *planev1.Partition {
	return &planev1.Partition{TopicId: uint64(p.Topic), Index: p.Index}
}

// PartitionWithTopic includes the topic's name, for display.
func PartitionWithTopic(p cluster.PartitionID, topic string) *planev1.Partition {
	return &planev1.Partition{TopicId: uint64(p.Topic), Index: p.Index, Topic: topic}
}

// PartitionFromProto ignores the topic's name.
func PartitionFromProto(p *planev1.Partition) cluster.PartitionID {
	return cluster.PartitionID{Topic: cluster.TopicID(p.GetTopicId()), Index: p.GetIndex()}
}

// PartitionOffsetsToProto converts a list; nil stays nil.
func PartitionOffsetsToProto(in []cluster.PartitionOffset) []*planev1.PartitionOffset {
	var out []*planev1.PartitionOffset
	for _, o := range in {
		out = append(out, &planev1.PartitionOffset{
			Partition: PartitionToProto(o.Partition), Offset: uint64(o.Offset),
		})
	}
	return out
}

// PartitionOffsetsFromProto converts a list; an empty one becomes nil.
func PartitionOffsetsFromProto(in []*planev1.PartitionOffset) []cluster.PartitionOffset {
	var out []cluster.PartitionOffset
	for _, o := range in {
		out = append(out, cluster.PartitionOffset{
			Partition: PartitionFromProto(o.GetPartition()), Offset: cluster.Offset(o.GetOffset()),
		})
	}
	return out
}

// NodeToProto converts a node's record.
func NodeToProto(n cluster.Node) *planev1.Node {
	return &planev1.Node{
		NodeId:      string(n.ID),
		StoreId:     string(n.StoreID),
		Incarnation: uint64(n.Incarnation),
		Address:     n.Address,
		Zone:        n.Zone,
		Status:      planev1.NodeStatus(n.Status),
		Draining:    n.Draining,
		DrainReason: n.DrainReason, DrainRevision: uint64(n.DrainRevision),
		Voter:    string(n.Voter),
		DeadAt:   TimeToProto(n.DeadAt),
		JoinedAt: TimeToProto(n.JoinedAt),
		DeadHwms: PartitionOffsetsToProto(n.DeadHWMs),

		CapacityWeight: n.Weight,
		Flaps:          n.Flaps,
		AliveSince:     TimeToProto(n.AliveSince),
		Unclaimed:      n.Unclaimed, Maintenance: n.Maintenance, MaintenanceReason: n.MaintenanceReason,
		DeadHwmsUnknown: n.DeadHWMsUnknown, Stores: StoresToProto(n.Stores),
		Labels: n.Labels.Map(), AgentLabels: n.AgentLabels.Map(), DrainOverridesPins: n.DrainOverridesPins,
		Evacuating: n.Evacuating, EvacuationForced: n.EvacuationForced, Rejoined: n.Rejoined,
		DrainOverridesMaintenance: n.DrainOverridesMaintenance,
	}
}

// StoresToProto converts a node's stores.
func StoresToProto(stores []cluster.NodeStore) []*planev1.NodeStore {
	var out []*planev1.NodeStore
	for _, s := range stores {
		out = append(out, &planev1.NodeStore{
			Name: s.Name, Fits: s.Fits, BalanceOff: s.BalanceOff, WarmFits: s.WarmFits, Units: s.Units,
			Imports: s.Imports, Address: s.Address,
		})
	}
	return out
}

// StoresFromProto converts a node's stores.
func StoresFromProto(stores []*planev1.NodeStore) []cluster.NodeStore {
	var out []cluster.NodeStore
	for _, s := range stores {
		out = append(out, cluster.NodeStore{
			Name: s.GetName(), Fits: s.GetFits(), BalanceOff: s.GetBalanceOff(), WarmFits: s.GetWarmFits(),
			Units: s.GetUnits(), Imports: s.GetImports(), Address: s.GetAddress(),
		})
	}
	return out
}

// NodeFromProto converts a node's record.
func NodeFromProto(n *planev1.Node) cluster.Node {
	return cluster.Node{
		ID:          cluster.NodeID(n.GetNodeId()),
		StoreID:     cluster.StoreID(n.GetStoreId()),
		Incarnation: cluster.Incarnation(n.GetIncarnation()),
		Address:     n.GetAddress(),
		Zone:        n.GetZone(),
		Status:      cluster.NodeStatus(n.GetStatus()),
		Draining:    n.GetDraining(),
		DrainReason: n.GetDrainReason(), DrainRevision: cluster.Revision(n.GetDrainRevision()),
		Voter:    cluster.ControllerName(n.GetVoter()),
		DeadAt:   TimeFromProto(n.GetDeadAt()),
		DeadHWMs: PartitionOffsetsFromProto(n.GetDeadHwms()),
		JoinedAt: TimeFromProto(n.GetJoinedAt()),

		Weight: n.GetCapacityWeight(),
		Flaps:  n.GetFlaps(),

		AliveSince: TimeFromProto(n.GetAliveSince()),
		Unclaimed:  n.GetUnclaimed(), Maintenance: n.GetMaintenance(), MaintenanceReason: n.GetMaintenanceReason(),
		DeadHWMsUnknown: n.GetDeadHwmsUnknown(), Stores: StoresFromProto(n.GetStores()),
		Labels: cluster.LabelsOf(n.GetLabels()), AgentLabels: cluster.LabelsOf(n.GetAgentLabels()),
		DrainOverridesPins: n.GetDrainOverridesPins(),
		Evacuating:         n.GetEvacuating(), EvacuationForced: n.GetEvacuationForced(), Rejoined: n.GetRejoined(),
		DrainOverridesMaintenance: n.GetDrainOverridesMaintenance(),
	}
}

func adoptedToProto(a cluster.AdoptedDirectory) *planev1.AdoptedDirectory {
	if a == (cluster.AdoptedDirectory{}) {
		return nil
	}
	return &planev1.AdoptedDirectory{NodeId: string(a.Node), Directory: a.Path}
}

// TopicToProto leaves the parent's name empty.
func TopicToProto(t cluster.Topic) *planev1.Topic {
	return &planev1.Topic{
		TopicId:    uint64(t.ID),
		Name:       t.Name,
		Partitions: t.Partitions,
		ParentId:   uint64(t.Parent),
		Retention:  durationToProto(t.Retention),
		CreatedAt:  TimeToProto(t.CreatedAt),
		Store:      t.Store,
		Follows:    t.Follows,
		Adopted:    adoptedToProto(t.Adopted),
		Directory:  t.Directory,
		Require:    string(t.Require),
		BalanceOff: t.BalanceOff,
		MaxPause:   durationToProto(t.MaxPause),

		ManualCutover: t.ManualCutover,
		EmptyUnlogged: t.EmptyUnlogged,
		Unit:          t.Unit,
		Imported:      t.Imported,
	}
}

// TopicFromProto ignores the parent's name.
func TopicFromProto(t *planev1.Topic) cluster.Topic {
	return cluster.Topic{
		ID:         cluster.TopicID(t.GetTopicId()),
		Name:       t.GetName(),
		Partitions: t.GetPartitions(),
		Parent:     cluster.TopicID(t.GetParentId()),
		Retention:  t.GetRetention().AsDuration(),
		CreatedAt:  TimeFromProto(t.GetCreatedAt()),
		Store:      t.GetStore(),
		Follows:    t.GetFollows(),
		Adopted: cluster.AdoptedDirectory{
			Node: cluster.NodeID(t.GetAdopted().GetNodeId()), Path: t.GetAdopted().GetDirectory(),
		},
		Directory:  t.GetDirectory(),
		Require:    cluster.Constraints(t.GetRequire()),
		BalanceOff: t.GetBalanceOff(),
		MaxPause:   t.GetMaxPause().AsDuration(),

		ManualCutover: t.GetManualCutover(),
		EmptyUnlogged: t.GetEmptyUnlogged(),
		Unit:          t.GetUnit(),
		Imported:      t.GetImported(),
	}
}

// ControllerToProto converts a consensus member's record.
func ControllerToProto(c cluster.Controller) *planev1.Controller {
	return &planev1.Controller{
		Name: string(c.Name), RaftId: uint64(c.RaftID), Address: c.Address,
		StoreId: string(c.StoreID), Learner: c.Learner,
	}
}

// ControllerFromProto converts a consensus member's record.
func ControllerFromProto(c *planev1.Controller) cluster.Controller {
	return cluster.Controller{
		Name: cluster.ControllerName(c.GetName()), RaftID: cluster.RaftID(c.GetRaftId()),
		Address: c.GetAddress(), StoreID: cluster.StoreID(c.GetStoreId()), Learner: c.GetLearner(),
	}
}

// RestoredToProto converts the record of a restore.
func RestoredToProto(r cluster.Restored) *planev1.Restored {
	return &planev1.Restored{FromRevision: uint64(r.From), BaseRevision: uint64(r.Base), At: TimeToProto(r.At),
		Predecessors: cluster.Names[string](r.Predecessors)}
}

// RestoredFromProto converts the record of a restore.
func RestoredFromProto(r *planev1.Restored) cluster.Restored {
	return cluster.Restored{
		From: cluster.Revision(r.GetFromRevision()), Base: cluster.Revision(r.GetBaseRevision()),
		At: TimeFromProto(r.GetAt()), Predecessors: cluster.Names[cluster.ClusterID](r.GetPredecessors()),
	}
}

// ProtocolREST is the connect.CallInfo.Protocol of a REST call.
const ProtocolREST = "rest"
