package sim

import (
	"context"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
)

// directRuntime implements dataplane.DirectRuntime with the procs of one life of a node.
type directRuntime struct {
	n    *node
	life *life
}

// Go implements dataplane.DirectRuntime.
func (r directRuntime) Go(fn func(context.Context)) { r.life.spawn(func(p *proc) { fn(p.ctx()) }) }

// Wait implements dataplane.DirectRuntime. A proc cannot block on a channel, so it polls.
func (directRuntime) Wait(ctx context.Context, done <-chan struct{}) {
	for pause := 10 * time.Millisecond; ; pause = min(2*pause, 200*time.Millisecond) {
		select {
		case <-done:
			return
		default:
			procOf(ctx).sleep(pause)
		}
	}
}

// Append implements dataplane.DirectRuntime.
func (r directRuntime) Append(
	ctx context.Context, owner cluster.NodeID, req *nodev1.AppendRequest,
) (*nodev1.AppendResponse, error) {
	return r.n.appendAt(procOf(ctx), owner, req)
}

// appendAt sends an append request to an owner. An owner appends to several partitions in goroutines, so each batch is
// handed to it separately.
func (n *node) appendAt(p *proc, owner cluster.NodeID, req *nodev1.AppendRequest) (*nodev1.AppendResponse, error) {
	resp, ok := call(p, n.host, host(owner), min(callTimeout, n.w.leaseTTL), func(reply func(*nodev1.AppendResponse)) {
		to, all := n.w.node(owner), &nodev1.AppendResponse{}
		if to == nil || !to.up() || to.life.diskHung || n.w.net.drops(n.host, to.host, proto.Size(req)) {
			return
		}
		for _, batch := range req.GetBatches() {
			resp, err := to.plane.Owner().Append(context.Background(),
				&nodev1.AppendRequest{From: req.GetFrom(), Batches: []*nodev1.PartitionBatch{batch}})
			if err != nil {
				return
			}
			all.Results = append(all.Results, resp.GetResults()...)
		}
		reply(all)
	})
	if !ok {
		return nil, errUnknown
	}
	return resp, nil
}
