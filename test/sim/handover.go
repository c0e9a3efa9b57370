package sim

import (
	"bytes"
	"context"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zapcore"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/nodeagent/dataplane"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
)

// handle runs a request that may wait for a hand-over, unless the node is down.
func (n *node) handle(fn func(context.Context)) {
	if n.up() {
		n.life.spawn(func(p *proc) { fn(p.ctx()) })
	}
}

// fetchHandover implements dataplane.Deps.FetchHandover. The network loses, delays and duplicates its messages.
func (n *node) fetchHandover(
	ctx context.Context, source cluster.NodeID, req *nodev1.HandOverConsumersRequest,
) (*nodev1.HandOverConsumersResponse, error) {
	resp, ok := call(procOf(ctx), n.host, host(source), dataplane.HandoverTimeout,
		func(reply func(*nodev1.HandOverConsumersResponse)) {
			if to := n.w.node(source); to != nil && to.up() {
				if resp, err := to.plane.Handover().HandOverConsumers(context.Background(), req); err == nil {
					reply(resp)
				}
			}
		})
	if !ok {
		return nil, errUnknown
	}
	for _, g := range resp.GetGroups() {
		n.w.handedOver += len(g.GetReservations())
	}
	return resp, nil
}

// handoverLogger reports a hand-over that fails the new owner's check. That loses no record, but shows a bug in the
// hand-over or in the check.
func (n *node) handoverLogger() *zap.Logger {
	enc := zapcore.NewConsoleEncoder(zapcore.EncoderConfig{MessageKey: "message", SkipLineEnding: true})
	return zap.New(zapcore.NewCore(enc, zapcore.AddSync(handoverErrors{n}), zap.ErrorLevel))
}

type handoverErrors struct{ n *node }

// Write implements io.Writer.
func (h handoverErrors) Write(b []byte) (int, error) {
	if bytes.HasPrefix(b, []byte("a wrong hand-over")) {
		h.n.w.violated("I4", "%s: %s", h.n.id, b)
	}
	return len(b), nil
}

// holdThroughMove makes a consumer of a moving partition keep its records until the move has ended, for a while. Chance
// alone would seldom carry a receipt across a flip.
func (w *World) holdThroughMove(p *proc, q cluster.PartitionID) {
	for left := 20; left > 0 && !w.faultsOver && w.truth.view.Assignments[q].Moving(); left-- {
		p.sleep(100 * time.Millisecond)
	}
}

// ack acknowledges receipts of partition q at the node that issued them. If that node refuses as a former owner, they
// go to the owner that its routes name, as they do through an agent.
func (w *World) ack(p *proc, from host, issuer *node, q cluster.PartitionID, receipts []string) {
	send := func(to *node) *nodev1.AckOwnedResponse {
		resp, _ := call(p, from, to.host, callTimeout, func(reply func(*nodev1.AckOwnedResponse)) {
			to.handle(func(ctx context.Context) {
				resp, _ := to.plane.Owner().AckOwned(ctx, &nodev1.AckOwnedRequest{Receipts: receipts})
				reply(resp)
			})
		})
		return resp
	}
	refused := send(issuer).GetErrors()
	if len(refused) == 0 || refused[0].GetReason() != cluster.ReasonNotOwner.String() || !issuer.up() {
		return
	}
	route, _ := issuer.router.Route(q)
	if to := w.node(route.Owner); to != nil && to != issuer {
		w.ackedAfterMove += int(send(to).GetAcked())
	}
}
