package leader

import (
	"context"
	"time"

	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/feature"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
)

// generationInterval is the time between two log entries that record the generations of all nodes. It bounds the
// writes whose loss goes unnoticed if a disk is rolled back and the leader changes.
const generationInterval = 30 * time.Second

// recordGenerations replicates the generations that the nodes have reported. A node that has gone silent does not wait
// for the interval, because it may return on an older disk.
func (c *Controller) recordGenerations(ctx context.Context, nodes []cluster.Node, now time.Time) error {
	if !c.has(feature.Generations) {
		return nil
	}
	cmd, due := &storagev1.RecordGenerations{}, now.Sub(c.generationsRecorded) >= generationInterval
	for _, n := range nodes {
		var recorded uint64
		c.machine.Read(func(r fsm.Reader) { recorded = r.Generation(n.ID) })
		if s := c.live.Session(n.ID); s.Report.GetGeneration() > recorded && s.Incarnation == n.Incarnation {
			cmd.Nodes = append(cmd.Nodes, &storagev1.NodeGeneration{
				NodeId: string(n.ID), Incarnation: uint64(n.Incarnation), Generation: s.Report.GetGeneration(),
			})
			due = due || !c.live.Reporting(n.ID, now)
		}
	}
	if !due || len(cmd.Nodes) == 0 {
		return nil
	}
	if _, err := c.Propose(ctx, fsm.Command(cmd)); err != nil {
		return err
	}
	c.generationsRecorded = now
	return nil
}
