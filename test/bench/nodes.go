package main

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"net"
	"net/http"
	"sync"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"golang.org/x/sync/errgroup"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/proto/naradplane/v1/planev1connect"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// nodes are simulated agents without data. They register, send heartbeats and propose commands.
type nodes struct {
	rpc   planev1connect.NodeServiceClient
	http  *http.Transport
	names []string
	// server answers the leader's reachability checks for all nodes.
	server *http.Server
}

// incarnation is the incarnation of every simulated node.
const incarnation = 1

// registerNodes registers n nodes at the leader, over HTTP/1.1 as agents do.
func registerNodes(ctx context.Context, c *harness.Cluster, prefix string, n int) *nodes {
	address := must.Get(leaderAddress(ctx, c))
	t := &http.Transport{DialContext: (&net.Dialer{Timeout: 5 * time.Second}).DialContext, MaxIdleConnsPerHost: 1024}
	rpc := planev1connect.NewNodeServiceClient(connect.NewClient(connecthttp.NewTransport(&http.Client{Transport: t},
		"http://"+address, connecthttp.WithCompressors())))
	ln := must.Get(net.Listen("tcp", "127.0.0.1:0"))
	out := &nodes{rpc: rpc, http: t, names: make([]string, n), server: &http.Server{
		ReadHeaderTimeout: 5 * time.Second,
		Handler:           http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte(`{"status":"ok"}`)) }),
	}}
	go func() { _ = out.server.Serve(ln) }() // until keepAlive is stopped
	g, gctx := errgroup.WithContext(ctx)
	g.SetLimit(64)
	for i := range n {
		name := fmt.Sprintf("%s-%d", prefix, i)
		out.names[i] = name
		g.Go(func() error {
			_, err := rpc.RegisterNode(gctx, &planev1.RegisterNodeRequest{
				NodeId: name, StoreId: "store-" + name, Incarnation: incarnation, Address: ln.Addr().String(),
			})
			return err
		})
	}
	must.Do(g.Wait())
	return out
}

// leaderAddress waits for a leader.
func leaderAddress(ctx context.Context, c *harness.Cluster) (string, error) {
	name, err := c.API.Leader(ctx)
	if err != nil {
		return "", err
	}
	p := c.Process(name)
	if p == nil {
		return "", fmt.Errorf("leader %q is no process of the cluster", name)
	}
	return p.Address, nil
}

// beat sends one heartbeat.
func (n *nodes) beat(ctx context.Context, i int) error {
	_, err := n.rpc.Heartbeat(ctx, &planev1.HeartbeatRequest{
		NodeId: n.names[i], Incarnation: incarnation, SizesComplete: true, DiskTotalBytes: 1 << 40,
		DiskFreeBytes: 1 << 39,
	})
	return err
}

// keepAlive beats for all nodes every two seconds until the returned function is called.
func (n *nodes) keepAlive(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() {
		for ctx.Err() == nil {
			began := time.Now()
			for i := range n.names {
				_ = n.beat(ctx, i) // a node that is declared dead fails the measurement
			}
			backoff.Sleep(ctx, 2*time.Second-time.Since(began))
		}
	})
	return func() {
		cancel()
		wg.Wait()
		n.http.CloseIdleConnections()
		_ = n.server.Close()
	}
}

// handoffs proposes grants and revocations in turn: each commits an entry that changes a partition's record.
type handoffs struct {
	nodes *nodes
	moves []handoffMove
	stop  func()
}

type handoffMove struct {
	topic   uint64
	index   uint32
	move    uint64
	handoff uint32
	nonce   uint64
}

// newHandoffs creates a partition with a move in flight for each of n clients.
func newHandoffs(ctx context.Context, c *harness.Cluster, n int) *handoffs {
	from := registerNodes(ctx, c, "from", 1)
	rest := from.keepAlive(ctx)
	t := must.Get(c.API.CreateTopic(ctx, "handoffs", uint32(n)))
	alive := registerNodes(ctx, c, "to", 1).keepAlive(ctx)
	h := &handoffs{nodes: from, moves: make([]handoffMove, n), stop: func() { alive(); rest() }}
	for i := range n {
		h.moves[i] = handoffMove{
			topic: t.GetTopicId(), index: uint32(i),
			move: must.Get(c.API.StartMove(ctx, "handoffs", uint32(i), "to-0")),
		}
	}
	return h
}

// propose commits the next entry of a client's partition.
func (h *handoffs) propose(ctx context.Context, client int) error {
	m := &h.moves[client]
	if m.handoff != 0 {
		_, err := h.nodes.rpc.RevokeHandoff(ctx, &planev1.RevokeHandoffRequest{
			TopicId: m.topic, Index: m.index, MoveId: m.move, Handoff: m.handoff, Reason: "bench",
		})
		if err == nil {
			m.handoff = 0
		}
		return err
	}
	hash := sha256.Sum256(binary.BigEndian.AppendUint64(nil, m.nonce))
	r, err := h.nodes.rpc.GrantHandoff(ctx, &planev1.GrantHandoffRequest{
		TopicId: m.topic, Index: m.index, MoveId: m.move, NodeId: h.nodes.names[0], Incarnation: incarnation,
		NonceHash: hash[:],
	})
	if err == nil {
		m.handoff, m.nonce = r.GetHandoff(), m.nonce+1
	}
	return err
}
