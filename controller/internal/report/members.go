package report

import (
	"math"
	"slices"
	"strings"

	"github.com/naradctl/naradctl-plane/controller/internal/liveness"
	"github.com/naradctl/naradctl-plane/controller/internal/snapshot"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// addMemberHealth sets the states of the members, and the health of their partitions and disks.
func addMemberHealth(c *snapshot.Cluster, members map[cluster.NodeID]*planev1.Member) {
	// A node is degraded exactly if the cluster status says so.
	s := newStatus(StatusInput{Cluster: c, Leading: true})
	s.checkLiveNodes()
	for _, f := range s.out.GetFindings() {
		m := members[cluster.NodeID(f.GetNode())]
		if m != nil && f.GetVerdict() == degraded && !slices.Contains(m.Causes, f.GetCause()) {
			m.Causes = append(m.Causes, f.GetCause())
		}
	}
	for _, n := range c.Nodes {
		m, session := members[n.ID], c.Live.Sessions[n.ID]
		m.States = memberStates(n, c.Holdings[n.ID].Owned, session, len(m.Causes) > 0)
		m.PartitionHealth = &planev1.HealthCounts{}
		for _, d := range session.Disks() {
			if used := usedPercent(d); !d.GetUnused() && used >= m.GetDiskUsedPercent() {
				m.DiskUsedPercent = &used
			}
		}
	}
	newAvailability(c).countByNode(func(id cluster.NodeID) *planev1.HealthCounts { return members[id].PartitionHealth })
}

// memberStates returns the states of a node, the most severe first.
func memberStates(n cluster.Node, owned int, session liveness.Session, hasProblem bool) (states []planev1.MemberState) {
	switch {
	case n.Status == cluster.NodeDead:
		states = append(states, planev1.MemberState_MEMBER_STATE_DEAD)
	case hasProblem:
		states = append(states, planev1.MemberState_MEMBER_STATE_DEGRADED)
	case !session.Reported():
		states = append(states, planev1.MemberState_MEMBER_STATE_UNKNOWN)
	}
	if n.Draining && (!n.Evacuating || owned > 0) {
		states = append(states, planev1.MemberState_MEMBER_STATE_DRAINING)
	}
	if n.Maintenance {
		states = append(states, planev1.MemberState_MEMBER_STATE_MAINTENANCE)
	}
	if len(states) == 0 {
		states = append(states, planev1.MemberState_MEMBER_STATE_HEALTHY)
	}
	return states
}

// usedPercent returns how full a disk is, or NaN if its size is unknown. NaN fails every comparison with a minimum.
func usedPercent(d *planev1.Disk) float64 {
	if d.GetTotalBytes() == 0 {
		return math.NaN()
	}
	return liveness.UsedPercent(d)
}

// SelectMembers reduces a list of all members to the page that req asks for.
func SelectMembers(res *planev1.ListMembersResponse, req *planev1.ListMembersRequest) {
	name := func(m *planev1.Member) string { return m.GetNode().GetNodeId() }
	members := slices.DeleteFunc(res.Members, func(m *planev1.Member) bool {
		return !strings.HasPrefix(name(m), req.GetPrefix()) ||
			req.GetState() != 0 && !slices.Contains(m.GetStates(), req.GetState()) ||
			m.GetBytes() < req.GetMinBytes() || m.GetDiskUsedPercent() < float64(req.GetMinDiskPercent())
	})
	if req.GetOrder() != planev1.MemberOrder_MEMBER_ORDER_UNSPECIFIED {
		members = sortByKey(members, name, req.GetDescending(), func(m *planev1.Member, rank int) float64 {
			switch req.GetOrder() {
			case planev1.MemberOrder_MEMBER_ORDER_STATE:
				return float64(m.GetStates()[0])
			case planev1.MemberOrder_MEMBER_ORDER_SIZE:
				return sizeKey(m.GetBytes(), sizeInDoubt(m.GetPartitionHealth()))
			case planev1.MemberOrder_MEMBER_ORDER_DISK_USE:
				if m.DiskUsedPercent == nil {
					return math.NaN()
				}
				return m.GetDiskUsedPercent()
			case planev1.MemberOrder_MEMBER_ORDER_PARTITIONS:
				return float64(m.GetOwned())
			}
			return float64(rank)
		})
	}
	res.Total = uint32(len(members))
	res.Members = pageOf(members, Page{req.GetOffset(), req.GetLimit()})
}
