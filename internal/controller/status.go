package controller

import (
	"context"

	"github.com/dustin/go-humanize/english"

	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/controller/report"
	"github.com/naradctl/naradctl-plane/internal/controller/snapshot"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// GetClusterStatus reports the cluster's health. It never fails: without a leader it answers from the local state.
func (c *Controller) GetClusterStatus(
	ctx context.Context, _ *planev1.GetClusterStatusRequest,
) (*planev1.GetClusterStatusResponse, error) {
	in := report.StatusInput{ControllerProblems: c.controllerProblems(ctx)}
	in.Leading = c.Confirm(ctx) == nil
	in.AccessWarnings = c.accessWarnings()
	var state snapshot.State
	c.machine.Read(func(r fsm.Reader) {
		state = snapshot.Unsettled(r)
		in.Colocated = colocatedFollowers(r)
		in.NewestCopies = newestCopies(r, state.Assignments)
	})
	in.Cluster = c.snapshot(state)
	if ahead := c.ahead.Load(); ahead != nil {
		in.RolledBack = ahead.String()
	}
	res := report.Status(in)
	res.ClusterId = string(c.cfg.ClusterID)
	return res, nil
}

func newestCopies(r fsm.Reader, assignments []cluster.Assignment) map[cluster.PartitionID]cluster.NodeID {
	holders := map[cluster.PartitionID]cluster.NodeID{}
	for _, a := range assignments {
		if !a.Unconfirmed {
			continue
		}
		if node := r.NewestCopy(a.Partition); node != "" {
			holders[a.Partition] = node
		}
	}
	return holders
}

// ListMembers lists the nodes by ID, with their latest reports.
func (c *Controller) ListMembers(
	ctx context.Context, _ *planev1.ListMembersRequest,
) (*planev1.ListMembersResponse, error) {
	if err := c.Confirm(ctx); err != nil {
		return nil, err
	}
	return report.Members(c.snapshot(c.readFull())), nil
}

func partitions(n int) string { return english.Plural(n, "partition", "") }
