package controller

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/controller/liveness"
	"github.com/naradctl/naradctl-plane/internal/controller/report"
)

// dialTimeout bounds one dial.
const dialTimeout = 2 * time.Second

// CertificateNotice is how long before its expiry a certificate is reported.
const CertificateNotice = report.CertificateNotice

// Daemon identifies an agent or a controller at its advertised address.
type Daemon = liveness.Daemon

// dialBack checks that daemons are reachable at their advertised addresses, while this member leads.
func (c *Controller) dialBack(ctx context.Context) {
	tick := time.NewTicker(liveness.RedialAfter)
	defer tick.Stop()
	for {
		if st := c.backend.Status(); st.IsLeader() {
			inactive := map[cluster.ControllerName]bool{}
			for _, m := range st.Members {
				inactive[cluster.ControllerName(m.Name)] = !m.Active
			}
			for _, d := range c.live.StartDials(inactive, c.now()) {
				c.proposals.Go(func() { c.dialOne(ctx, d) })
			}
		}
		select {
		case <-ctx.Done():
			return
		case <-c.dial:
		case <-tick.C:
		}
	}
}

// dialSoon wakes the dialer. It never blocks.
func (c *Controller) dialSoon() {
	select {
	case c.dial <- struct{}{}:
	default:
	}
}

func (c *Controller) dialOne(ctx context.Context, dial liveness.Dial) {
	d := dial.Daemon
	dctx, cancel := context.WithTimeout(ctx, dialTimeout)
	expires, err := c.cfg.Dial(dctx, d)
	cancel()
	if ctx.Err() != nil {
		return
	}
	outcome := c.live.FinishDial(dial, expires, err, c.now())
	address := zap.String("address", d.Address)
	if outcome.Lost {
		c.log.Warn(d.String()+" is unreachable at its advertised address", address, zap.Error(err))
	}
	if outcome.Recovered {
		c.log.Info(d.String()+" is reachable again", address)
	}
	if outcome.MoreDue {
		c.dialSoon()
	}
	if outcome.Replan {
		c.wake()
	}
}

// awaitDials waits up to dialTimeout until every live node has been dialled since it registered.
func (c *Controller) awaitDials(ctx context.Context, nodes []cluster.Node) {
	ctx, cancel := context.WithTimeout(ctx, dialTimeout)
	defer cancel()
	for {
		waiting, finished := c.live.Undialled(nodes)
		if !waiting {
			return
		}
		c.dialSoon()
		select {
		case <-finished:
		case <-ctx.Done():
			return
		}
	}
}

// checkTarget refuses a node that is unreachable or has a failing disk as the destination of a move.
func (c *Controller) checkTarget(ctx context.Context, id cluster.NodeID) error {
	n, ok := c.node(id)
	if !ok || n.Status != cluster.NodeAlive {
		return nil // the state machine refuses it
	}
	c.awaitDials(ctx, []cluster.Node{n})
	live := c.live.Snapshot(fsm.Get(c.machine, fsm.Reader.Nodes), nil, c.now())
	switch disk := live.Sessions[id].DiskProblem(); {
	case disk != nil:
		return cluster.Blocked("", "node %s cannot receive partitions: it reports %s: %s",
			id, disk.GetCause(), disk.GetDetail())
	case live.Isolated(n):
		first := live.PeerFailures[n.Address][0]
		return cluster.Blocked(fmt.Sprintf("most other agents do not reach node %s", id),
			"node %s cannot receive partitions: most other agents do not reach it at %s (%s: %s)",
			id, n.Address, first.From, first.Error)
	case live.Unreachable(n):
		why := fmt.Sprintf("controller %s can't reach node %s at %s", c.cfg.Name, n.ID, n.Address)
		cause := cmp.Or(live.Contacts[liveness.Agent(n)].LastError, "it has not been checked yet")
		return cluster.Blocked(why, "node %s cannot receive partitions: %s: %s", id, why, cause)
	}
	return nil
}
