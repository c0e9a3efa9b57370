package dataplane

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/google/go-cmp/cmp"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/dial"
	"github.com/naradctl/naradctl-plane/nodeagent/partitionlog"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/proto/naradnode/v1/nodev1connect"
	"github.com/naradctl/naradctl-plane/test/rig/eventually"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// testCluster is a set of data planes connected over loopback. The test acts as the control plane.
type testCluster struct {
	t     testing.TB
	cfg   Config
	nodes map[string]*testNode
	state struct {
		sync.Mutex
		revision cluster.Revision
		changes  []cluster.Change
	}
}

type testNode struct {
	c      *testCluster
	id     string
	fs     vfs.FS
	dir    string
	db     *pebble.DB
	store  *partitionlog.Store
	router *Router
	svc    *Service
	server *httptest.Server
	client nodev1connect.DataServiceClient
	accept func() error
	now    func() time.Time
	free   cluster.Bytes
	// refusal, if set, fails every append to this node's logs.
	refusal atomic.Pointer[error]
	// wrapLog, if set before the node starts, decorates the node's logs.
	wrapLog func(Log) Log
	// dialled counts the server's accepted connections, and asked its requests in flight.
	dialled, asked atomic.Int64

	// handler is replaced on a restart, so that the address stays the same.
	handler struct {
		sync.Mutex
		http.Handler
	}
	stop context.CancelFunc
	done chan struct{}
}

func newCluster(t testing.TB, cfg Config, ids ...string) *testCluster {
	return newClusterOn(t, cfg, func() (vfs.FS, string) { return vfs.NewMem(), "" }, ids...)
}

// oneNode is a cluster of one node with the topic "orders" of one partition.
func oneNode(t testing.TB) (*testNode, cluster.PartitionID) {
	t.Helper()
	c := newCluster(t, DefaultConfig(), "a")
	return c.nodes["a"], cluster.PartitionID{Topic: c.topic("orders", "a")}
}

// newClusterOn is newCluster with each node's file system and directory supplied by disk.
func newClusterOn(t testing.TB, cfg Config, disk func() (vfs.FS, string), ids ...string) *testCluster {
	c := &testCluster{t: t, cfg: cfg, nodes: map[string]*testNode{}}
	for _, id := range ids {
		n := &testNode{c: c, id: id, free: 1 << 40}
		n.fs, n.dir = disk()
		n.server = httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			n.handler.Lock()
			h := n.handler.Handler
			n.handler.Unlock()
			n.asked.Add(1)
			defer n.asked.Add(-1)
			h.ServeHTTP(w, r)
		}))
		n.server.Config.Protocols = new(http.Protocols)
		n.server.Config.Protocols.SetHTTP1(true)
		n.server.Config.Protocols.SetUnencryptedHTTP2(true)
		n.server.Config.ConnState = func(_ net.Conn, state http.ConnState) {
			if state == http.StateNew {
				n.dialled.Add(1)
			}
		}
		n.server.Start()
		t.Cleanup(n.server.Close)
		s, err := partitionlog.Open(partitionlog.Options{
			Dir: n.fs.PathJoin(n.dir, "logs"), FS: n.fs, RetentionInterval: -1,
		})
		if err != nil {
			t.Fatal(err)
		}
		n.store = s
		n.client = nodev1connect.NewDataServiceClient(connect.NewClient(
			connecthttp.NewTransport(&http.Client{Transport: dial.HTTP1(nil, time.Second, 256)}, n.server.URL)))
		c.nodes[id] = n
		c.node(id, cluster.NodeAlive)
		n.start()
		t.Cleanup(func() {
			n.shutDown()
			if err := n.store.Shutdown(); err != nil {
				t.Error(err)
			}
		})
	}
	return c
}

func (n *testNode) start() {
	t := n.c.t
	n.db = openDB(t, n.fs, n.fs.PathJoin(n.dir, "db"))
	n.router = NewRouter()
	n.c.state.Lock()
	n.router.Apply(true, n.c.state.revision, n.c.state.changes)
	n.c.state.Unlock()
	svc, err := New(n.c.cfg, Deps{DB: n.db, Prefix: testPrefix, Logs: n.log,
		Router: n.router, Self: cluster.NodeID(n.id), LeaseTTL: func() time.Duration { return 10 * time.Second },
		AcceptsProduce: func() error {
			if n.accept != nil {
				return n.accept()
			}
			return nil
		},
		Now:           n.now,
		DiskFree:      func() (cluster.Bytes, error) { return n.free, nil },
		HTTPClient:    &http.Client{Transport: dial.HTTP1(nil, time.Second, n.c.cfg.AppendsPerOwner)},
		WaitingClient: &http.Client{Transport: dial.HTTP2(nil, time.Second)}, Scheme: "http", Store: n.store})
	if err != nil {
		t.Fatal(err)
	}
	n.svc = svc
	server := connect.NewServer(func(next connect.ServerFunc) connect.ServerFunc {
		return func(ctx context.Context, spec connect.Spec, stream connect.ServerStream) error {
			err := next(ctx, spec, stream)
			if err != nil {
				err = connect.NewError(connect.CodeInternal, cluster.ReasonOf(err).String()+" "+err.Error())
			}
			return err
		}
	})
	svc.Register(server)
	mux := http.NewServeMux()
	connecthttp.Mount(mux, server, connecthttp.WithReadMaxBytes(8<<20))
	n.handler.Lock()
	n.handler.Handler = mux
	n.handler.Unlock()
	ctx, cancel := context.WithCancel(context.Background())
	n.stop, n.done = cancel, make(chan struct{})
	go func(done chan struct{}) {
		defer close(done)
		svc.Run(ctx)
	}(n.done)
	// Until Run has started, all records are queued.
	eventually.Holds(t, "direct appends at "+n.id, svc.direct.open.Load)
}

func (n *testNode) log(p cluster.PartitionID) (Log, error) {
	l, err := StoreLogs(n.store, func(cluster.PartitionID) {})(p)
	if refusal := n.refusal.Load(); refusal != nil && err == nil {
		l = refusingLog{l, *refusal}
	}
	if n.wrapLog != nil && err == nil {
		l = n.wrapLog(l)
	}
	return l, err
}

type refusingLog struct {
	Log
	refusal error
}

func (l refusingLog) Append(context.Context, []store.Record) (cluster.Offset, error) {
	return 0, l.refusal
}

func (n *testNode) shutDown() {
	n.stop()
	<-n.done
	if err := n.db.Close(); err != nil {
		n.c.t.Error(err)
	}
}

// apply publishes a revision to all nodes, including those that start later.
func (c *testCluster) apply(changes ...cluster.Change) cluster.Revision {
	c.state.Lock()
	defer c.state.Unlock()
	c.state.revision++
	c.state.changes = append(c.state.changes, changes...)
	for _, n := range c.nodes {
		if n.router != nil {
			n.router.Apply(false, c.state.revision, changes)
		}
	}
	return c.state.revision
}

func (c *testCluster) node(id string, status cluster.NodeStatus) {
	c.apply(nodeChange(id, c.nodes[id].server.Listener.Addr().String(), status))
}

// topic creates a topic with one open partition on each of the owners.
func (c *testCluster) topic(name string, owners ...string) cluster.TopicID {
	c.t.Helper()
	c.state.Lock()
	id := cluster.TopicID(c.state.revision + 1)
	c.state.Unlock()
	changes := []cluster.Change{topicChange(id, name, uint32(len(owners)))}
	for i, owner := range owners {
		p := cluster.PartitionID{Topic: id, Index: uint32(i)}
		if n := c.nodes[owner]; n != nil {
			c.ok(n.store.Create(p, store.Identity(id)))
			c.ok(n.store.Open(p, 1))
		}
		changes = append(changes, assign(id, uint32(i), owner, 1))
	}
	c.apply(changes...)
	return id
}

func (c *testCluster) ok(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

// values returns what a partition's log holds at a node, in order.
func (n *testNode) values(p cluster.PartitionID) []string {
	l, err := n.store.Log(p)
	if err != nil {
		return nil
	}
	records, err := l.Read(0, 1_000_000, 1<<30)
	if err != nil {
		n.c.t.Error(err)
	}
	var out []string
	for _, r := range records {
		out = append(out, string(r.Value))
	}
	return out
}

// holds waits until a partition has len(want) records, and checks that they equal want.
func (n *testNode) holds(p cluster.PartitionID, want ...string) {
	n.c.t.Helper()
	eventually.Holds(n.c.t, fmt.Sprintf("%d records in %s at %s", len(want), p, n.id), func() bool {
		return len(n.values(p)) >= len(want)
	})
	if diff := cmp.Diff(want, n.values(p)); diff != "" {
		n.c.t.Fatalf("partition %s at %s differs (-want +got)\n%s", p, n.id, diff)
	}
}

// delivers waits until the ingress queue is empty.
func (n *testNode) delivers() {
	n.c.t.Helper()
	eventually.Holds(n.c.t, "an empty queue", func() bool {
		records, bytes := n.svc.Depth()
		return records == 0 && bytes == 0
	})
}

// keyFor returns a key that belongs to a partition.
func keyFor(index, partitions uint32) []byte {
	for i := 0; ; i++ {
		if k := fmt.Appendf(nil, "key-%d", i); PartitionOf(k, partitions) == index {
			return k
		}
	}
}

// produce sends one record per value, with a key.
func (n *testNode) produce(topic string, key []byte, values ...string) {
	n.c.t.Helper()
	req := &nodev1.ProduceRequest{Topic: topic}
	for _, v := range values {
		req.Records = append(req.Records, &nodev1.ProduceRecord{Key: key, Value: []byte(v)})
	}
	resp, err := n.client.Produce(n.c.t.Context(), req)
	n.c.ok(err)
	if int(resp.GetAccepted()) != len(values) {
		n.c.t.Fatalf("%d records accepted, want %d", resp.GetAccepted(), len(values))
	}
}

// fill produces records to each partition of "orders", and waits until they are delivered.
func (n *testNode) fill(partitions uint32, records int) {
	n.c.t.Helper()
	for i := range partitions {
		n.produce("orders", keyFor(i, partitions), numbered("r", records)...)
	}
	n.delivers()
}

func (n *testNode) consume(req *nodev1.ConsumeRequest) *nodev1.ConsumeResponse {
	n.c.t.Helper()
	if req.Group == "" {
		req.Group = "g"
	}
	resp, err := n.client.Consume(n.c.t.Context(), req)
	n.c.ok(err)
	return resp
}

// ack acknowledges records of the topic "orders".
func (n *testNode) ack(receipts []string) *nodev1.AckResponse {
	n.c.t.Helper()
	resp, err := n.client.Ack(n.c.t.Context(), &nodev1.AckRequest{Topic: "orders", Receipts: receipts})
	n.c.ok(err)
	return resp
}

func valuesOf(records []*nodev1.ConsumedRecord) []string {
	var out []string
	for _, r := range records {
		out = append(out, string(r.GetValue()))
	}
	slices.Sort(out)
	return out
}

func numbered(prefix string, n int) []string {
	out := make([]string, n)
	for i := range out {
		out[i] = fmt.Sprintf("%s%04d", prefix, i)
	}
	return out
}

func wantReason(t testing.TB, err error, reason cluster.Reason, mention string) {
	t.Helper()
	if err == nil || cluster.ReasonOf(err) != reason && !strings.Contains(err.Error(), reason.String()) ||
		!strings.Contains(err.Error(), mention) {
		t.Errorf("got %v, want %s mentioning %q", err, reason, mention)
	}
}
