package etcdraft

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/naradctl/naradctl-plane/consensus"
	raftv1 "github.com/naradctl/naradctl-plane/proto/naradplane/raft/v1"
)

// BootstrapIndex is the log index of the bootstrap record. A state machine that has applied BootstrapMetadata at this
// index can start as an initial member in a fresh directory.
const BootstrapIndex = 1

// membership is the configuration as of one applied index. Immutable: a change makes a new one.
type membership struct {
	clusterID string
	members   map[consensus.ID]consensus.Member
	removed   map[consensus.ID]bool
}

func emptyMembership(clusterID string) *membership {
	return &membership{clusterID, map[consensus.ID]consensus.Member{}, map[consensus.ID]bool{}}
}

// membershipOf is the configuration that the first members start from.
func membershipOf(boot *raftv1.Bootstrap) *membership {
	ms := emptyMembership(boot.GetClusterId())
	for _, p := range boot.GetMembers() {
		m := memberFromProto(p)
		ms.members[m.ID] = m
	}
	return ms
}

// BootstrapMetadata is the metadata record that first members begin with, at index 1.
func BootstrapMetadata(clusterID string, members []consensus.Member) []byte {
	return membershipOf(bootstrapOf(clusterID, members)).encode()
}

// ClusterOf returns the cluster id in a state machine's metadata.
func ClusterOf(metadata []byte) (string, error) {
	ms, err := decodeMembership(metadata)
	if err != nil {
		return "", err
	}
	return ms.clusterID, nil
}

func bootstrapOf(clusterID string, members []consensus.Member) *raftv1.Bootstrap {
	boot := &raftv1.Bootstrap{ClusterId: clusterID}
	for _, m := range members {
		boot.Members = append(boot.Members, memberToProto(m))
	}
	return boot
}

func (ms *membership) encode() []byte {
	conf, err := proto.Marshal(ms.conf())
	if err != nil {
		panic(err) // A message of two integer lists always marshals.
	}
	p := &raftv1.Membership{ConfState: conf, ClusterId: ms.clusterID}
	for _, m := range ms.sorted() {
		p.Members = append(p.Members, memberToProto(m))
	}
	for _, id := range slices.Sorted(maps.Keys(ms.removed)) {
		p.Removed = append(p.Removed, uint64(id))
	}
	// Replicas store this record, so it must be the same bytes everywhere.
	out, err := proto.MarshalOptions{Deterministic: true}.Marshal(p)
	if err != nil {
		panic(err)
	}
	return out
}

func decodeMembership(raw []byte) (*membership, error) {
	var p raftv1.Membership
	if err := proto.Unmarshal(raw, &p); err != nil {
		return nil, fmt.Errorf("decode the membership record: %w", err)
	}
	ms := emptyMembership(p.GetClusterId())
	for _, m := range p.GetMembers() {
		c := memberFromProto(m)
		ms.members[c.ID] = c
	}
	for _, id := range p.GetRemoved() {
		ms.removed[consensus.ID(id)] = true
	}
	return ms, nil
}

// sorted returns the members by id.
func (ms *membership) sorted() []consensus.Member {
	out := make([]consensus.Member, 0, len(ms.members))
	for _, id := range slices.Sorted(maps.Keys(ms.members)) {
		out = append(out, ms.members[id])
	}
	return out
}

func (ms *membership) byName(name string) (consensus.Member, bool) {
	for _, m := range ms.sorted() {
		if m.Name == name {
			return m, true
		}
	}
	return consensus.Member{}, false
}

// conf is raft's form of the members.
func (ms *membership) conf() *raftpb.ConfState {
	conf := &raftpb.ConfState{}
	for _, m := range ms.sorted() {
		if m.Role == consensus.Learner {
			conf.Learners = append(conf.Learners, uint64(m.ID))
		} else {
			conf.Voters = append(conf.Voters, uint64(m.ID))
		}
	}
	return conf
}

func (ms *membership) isVoter(id consensus.ID) bool { return ms.members[id].Role == consensus.Voter }

// errRefused marks an invalid configuration change, which every replica skips.
var errRefused = errors.New("configuration change refused")

// apply returns the membership after cc. An error wraps errRefused. The result depends only on the log, so all replicas
// skip the same changes.
func (ms *membership) apply(cc *raftpb.ConfChange) (*membership, error) {
	id := consensus.ID(cc.GetNodeId())
	next := &membership{ms.clusterID, maps.Clone(ms.members), maps.Clone(ms.removed)}
	if ms.removed[id] {
		return nil, fmt.Errorf("%w: member id %d was removed and cannot be reused", errRefused, id)
	}
	switch cc.GetType() {
	case raftpb.ConfChangeAddLearnerNode:
		m, err := memberOfContext(cc)
		if err != nil {
			return nil, err
		}
		if err := ms.checkNew(m); err != nil {
			return nil, err
		}
		next.members[id] = m
	case raftpb.ConfChangeAddNode:
		m, ok := ms.members[id]
		if !ok {
			return nil, fmt.Errorf("%w: member %d is unknown; it has to be added as a learner first", errRefused, id)
		}
		m.Role = consensus.Voter
		next.members[id] = m
	case raftpb.ConfChangeRemoveNode:
		if _, ok := ms.members[id]; !ok {
			return nil, fmt.Errorf("%w: member %d is unknown", errRefused, id)
		}
		if ms.isVoter(id) && len(ms.conf().GetVoters()) == 1 {
			return nil, fmt.Errorf("%w: member %d is the last voter", errRefused, id)
		}
		delete(next.members, id)
		next.removed[id] = true
	default:
		return nil, fmt.Errorf("%w: unknown kind %v", errRefused, cc.GetType())
	}
	return next, nil
}

// checkNew returns an error if m conflicts with a member. Re-adding an identical learner is allowed.
func (ms *membership) checkNew(m consensus.Member) error {
	if old, ok := ms.members[m.ID]; ok {
		if sameMember(old, m) && old.Role == consensus.Learner {
			return nil
		}
		return fmt.Errorf("%w: member id %d is taken by %s at %s with store id %s",
			errRefused, m.ID, old.Name, old.Address, old.StoreID)
	}
	for _, o := range ms.sorted() {
		if o.Name == m.Name || o.Address == m.Address || o.StoreID == m.StoreID {
			return fmt.Errorf(
				"%w: member %d already has the name %s, the address %s or the store id %s; remove it first",
				errRefused, o.ID, m.Name, m.Address, m.StoreID)
		}
	}
	return nil
}

func sameMember(a, b consensus.Member) bool {
	return a.ID == b.ID && a.Name == b.Name && a.Address == b.Address && a.StoreID == b.StoreID
}

func memberOfContext(cc *raftpb.ConfChange) (consensus.Member, error) {
	var c raftv1.MemberContext
	if err := proto.Unmarshal(cc.GetContext(), &c); err != nil || c.GetMember() == nil {
		return consensus.Member{}, fmt.Errorf("%w: its context is not a member", errRefused)
	}
	m := memberFromProto(c.GetMember())
	m.Role = consensus.Learner
	if m.ID != consensus.ID(cc.GetNodeId()) || m.ID == 0 || m.Name == "" || m.Address == "" || m.StoreID == "" {
		return consensus.Member{}, fmt.Errorf("%w: a member needs an id, a name, an address and a store id", errRefused)
	}
	return m, nil
}

func memberToProto(m consensus.Member) *raftv1.Member {
	return &raftv1.Member{
		Name: m.Name, RaftId: uint64(m.ID), Address: m.Address, StoreId: m.StoreID,
		Learner: m.Role == consensus.Learner,
	}
}

func memberFromProto(p *raftv1.Member) consensus.Member {
	m := consensus.Member{
		ID: consensus.ID(p.GetRaftId()), Name: p.GetName(), Address: p.GetAddress(), StoreID: p.GetStoreId(),
		Role: consensus.Voter,
	}
	if p.GetLearner() {
		m.Role = consensus.Learner
	}
	return m
}
