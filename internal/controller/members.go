package controller

import (
	"context"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// ListMembers lists the nodes by id, with what they last reported.
func (c *Controller) ListMembers(ctx context.Context, _ *planev1.ListMembersRequest) (*planev1.ListMembersResponse, error) {
	if err := c.Confirm(ctx); err != nil {
		return nil, err
	}
	w, now := c.readWorld(), c.now()
	res := &planev1.ListMembersResponse{Revision: uint64(w.revision)}
	at := map[cluster.NodeID]*planev1.Member{}
	c.soft.Lock()
	defer c.soft.Unlock()
	for _, n := range w.nodes {
		m := &planev1.Member{Node: wire.NodeToProto(n), Owned: uint32(w.holds[n.ID].owned), Unopened: uint32(w.holds[n.ID].unopened)}
		if e := c.soft.sessions[n.ID]; e != nil {
			m.DiskTotalBytes, m.DiskFreeBytes = e.report.GetDiskTotalBytes(), e.report.GetDiskFreeBytes()
			m.IngressRecords, m.IngressBytes, m.Quarantined = e.report.GetIngressRecords(), e.report.GetIngressBytes(), e.report.GetQuarantined()
			if e.heard {
				m.HeartbeatAge = durationpb.New(max(0, now.Sub(e.last)))
			}
		}
		if n.Draining {
			blockers := c.blockersOf(w, n)
			m.Blockers = w.shorten(blockers)
			for _, b := range blockers {
				out := &planev1.DrainBlocker{Reason: b.Reason, Text: b.Text, Act: b.Act, Count: uint64(b.Count)}
				if b.Partition != nil {
					out.Partition = w.partition(*b.Partition)
				}
				m.DrainBlockers = append(m.DrainBlockers, out)
			}
			m.Drain = c.soft.estimate(c.soft.workload(w, func(id cluster.NodeID) bool { return id == n.ID }), w, now)
		}
		res.Members, at[n.ID] = append(res.Members, m), m
	}
	for _, a := range w.assignments {
		owner, target := at[a.Owner], at[a.Target]
		if owner != nil {
			owner.Bytes += uint64(c.soft.sizes[a.Partition])
		}
		if a.Moving() && owner != nil && target != nil {
			owner.Outbound++
			target.Inbound++
		}
	}
	return res, nil
}
