package main

import (
	"context"
	cryptorand "crypto/rand"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"time"

	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/test/stores"
)

// dataset is a kind of data whose copy is measured.
type dataset struct {
	name         string
	compressible bool
	// create starts a cluster whose first agent owns about size bytes.
	create func(ctx context.Context, e *env, opts harness.Options, size int) *shuttle
}

var datasets = []dataset{
	{"JSON records", true, logOf(jsonEvent)},
	{"PostgreSQL", true, createOrders},
	{"random records", false, logOf(randomRecord)},
}

// shuttle is a cluster of two agents and a topic whose only partition moves between them.
type shuttle struct {
	*harness.Cluster
	topic   string
	topicID uint64
	owner   int
	// files returns the directory of the partition on an agent.
	files func(agent int) string
	stop  func()
}

// move moves the partition to the other agent, and returns the time to the flip in milliseconds.
func (s *shuttle) move(ctx context.Context, e *env) float64 {
	s.owner = 1 - s.owner
	elapsed, record := e.timeMove(ctx, s.Cluster, s.topic, s.Agents[s.owner].Name)
	must.Do(ended(ctx, s.Cluster, s.topicID, 0, record.GetMoveId()))
	return milli(elapsed)
}

// logOf returns a dataset's create function for a log with the given records.
func logOf(record func(n int) []byte) func(context.Context, *env, harness.Options, int) *shuttle {
	return func(ctx context.Context, e *env, opts harness.Options, size int) *shuttle {
		c := e.cluster(ctx, opts, 1)
		id := must.Get(c.API.CreateTopic(ctx, "copied", 1)).GetTopicId()
		must.Do(c.API.AwaitOpen(ctx, "copied"))
		for n := 0; size > 0; {
			req := &nodev1.ProduceRequest{Topic: "copied"}
			for range 500 {
				n++
				value := record(n)
				req.Records, size = append(req.Records, &nodev1.ProduceRecord{Value: value}), size-len(value)
			}
			must.Get(c.Data(c.Agents[0].Listen).Produce(ctx, req))
		}
		must.Do(harness.Poll(ctx, "the ingress queues are empty", func() error { return c.API.QueuesEmpty(ctx) }))
		must.Get(c.AddAgent(ctx, "agent-2"))
		files := func(agent int) string { return c.Agents[agent].Partition(id, 0) }
		return &shuttle{Cluster: c, topic: "copied", topicID: id, files: files, stop: c.KillAll}
	}
}

func randomRecord(int) []byte {
	value := make([]byte, 1<<10)
	must.Get(cryptorand.Read(value))
	return value
}

func pick(words ...string) string { return words[rand.N(len(words))] }

// jsonEvent returns an event of a web shop, with a random ID and the usual mix of repeated and varying fields.
func jsonEvent(n int) []byte {
	at := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC).Add(time.Duration(n)*time.Millisecond + rand.N(time.Millisecond))
	return fmt.Appendf(nil, `{"id":"%016x","time":%q,"type":%q,"user":{"id":%d,"country":%q,"plan":%q},`+
		`"request":{"method":"GET","path":"/api/v2/%s/%d","status":%s,"duration_ms":%d,"client":"10.%d.%d.%d",`+
		`"user_agent":"Mozilla/5.0 (%s) Gecko/20100101 Firefox/%d.0"},"cart":{"items":%d,"total":%.2f}}`,
		rand.Uint64(), at.Format(time.RFC3339Nano), pick("page_view", "search", "add_to_cart", "checkout", "login"),
		rand.N(1_000_000), pick("US", "DE", "IN", "BR", "JP", "FR", "GB"), pick("free", "team", "business"),
		pick("products", "orders", "reviews", "categories"), rand.N(50_000), pick("200", "200", "200", "304", "404"),
		rand.N(900), rand.N(4), rand.N(256), rand.N(256),
		pick("X11; Linux x86_64", "Windows NT 10.0; Win64; x64", "Macintosh; Intel Mac OS X 10.15"), 120+rand.N(12),
		rand.N(9), rand.Float64()*300)
}

// ordersSQL creates rows that take about orderBytes each, with their indexes. Unlike pgbench's, they have no padding.
const (
	ordersSQL = `
create table orders as select
  n as id, gen_random_uuid() as reference, (random() * 1e6)::int as customer,
  timestamptz '2026-01-01' + n * interval '1 s' + random() * interval '1 s' as placed,
  (array['paid', 'shipped', 'delivered', 'returned'])[1 + floor(random() * 4)] as status,
  round((random() * 300)::numeric, 2) as total,
  'customer' || (random() * 1e6)::int || '@example.com' as email,
  (random() * 200)::int || ' ' || (array['Station', 'Church', 'Mill', 'Park', 'Harbor'])[1 + floor(random() * 5)]
    || ' Road, ' || (random() * 9e4 + 1e4)::int as address,
  jsonb_build_object('product', (random() * 5e4)::int, 'quantity', 1 + (random() * 4)::int, 'gift', random() < 0.1,
    'carrier', (array['standard', 'express', 'pickup'])[1 + floor(random() * 3)]) as details
from generate_series(1, %d) n;
alter table orders add primary key (id);
create index on orders (customer)`
	orderBytes = 290
)

// ordersServer is a PostgreSQL with one table of realistic rows.
type ordersServer struct {
	postgresServer
	rows int
}

func (o ordersServer) create(ctx context.Context, at dbNode) {
	at.resetData()
	at.run(ctx, "initdb", "-A", "trust", "-U", "postgres", "-E", "UTF8", at.data())
	conn := o.start(ctx, at)
	defer conn.Close(ctx)
	for _, statement := range []string{fmt.Sprintf(ordersSQL, o.rows), "vacuum freeze analyze", "checkpoint"} {
		must.Get(conn.Exec(ctx, statement))
	}
}

func createOrders(ctx context.Context, e *env, opts harness.Options, size int) *shuttle {
	dir := must.Get(os.MkdirTemp(e.dir, "postgresql-"))
	must.Do(os.Chmod(e.dir, 0o711))
	must.Do(os.Chmod(dir, 0o711))
	run := &pauseRun{db: ordersServer{rows: size / orderBytes}}
	for i := range run.nodes {
		run.nodes[i] = dbNode{must.Get(stores.NewBuiltin("postgresql", filepath.Join(dir, strconv.Itoa(i))))}
	}
	c := e.cluster(ctx, opts, 0)
	stop := func() {
		c.KillAll()
		for _, node := range run.nodes {
			_ = node.Stop() // it may have been stopped already
		}
	}
	e.atEnd = append(e.atEnd, stop)
	run.db.create(ctx, run.nodes[0])
	s := &shuttle{Cluster: c, topic: "db", topicID: run.adopt(ctx, c, dbNode.Driver), stop: stop}
	s.files = func(agent int) (directory string) {
		conn := must.Get(run.nodes[agent].PostgreSQL(ctx, dbPartition))
		defer conn.Close(ctx)
		must.Do(conn.QueryRow(ctx, "show data_directory").Scan(&directory))
		return directory
	}
	return s
}
