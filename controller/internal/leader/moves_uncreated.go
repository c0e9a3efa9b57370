package leader

import (
	"context"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/health"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
)

// placeUncreatedLogs ends the moves of logs that their owners could not create, because there is nothing to copy.
func (c *Controller) placeUncreatedLogs(ctx context.Context, nodes []cluster.Node) error {
	for _, n := range nodes {
		session := c.live.Session(n.ID)
		for _, p := range session.Report.GetHealth().GetProblems() {
			if health.Action(p.GetRemedy()) != health.Place {
				continue
			}
			var a cluster.Assignment
			c.machine.Read(func(r fsm.Reader) { a, _ = r.Assignment(wire.PartitionFromProto(p.GetPartition())) })
			cmd := fsm.Command(&storagev1.PlaceAtTarget{
				Partition: partitionRef(a.Partition), MoveId: uint64(a.MoveID),
				OwnerIncarnation: session.Report.GetIncarnation(),
			})
			if a.Owner != n.ID || !a.Moving() || a.Opened || c.Level() < fsm.LevelOf(cmd) {
				continue
			}
			r, err := c.Propose(ctx, cmd)
			if err != nil {
				return err
			}
			if r.Err != nil {
				c.log.Info("a log that was never created stays with its owner", zap.Error(r.Err))
			}
		}
	}
	return nil
}
