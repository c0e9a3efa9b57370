package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/naradctl/naradctl-plane/client"
	"github.com/naradctl/naradctl-plane/internal/backoff"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/bench/workload"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// logRow is a measurement and its goal.
type logRow struct {
	name string
	spec workload.Spec
	goal goal
	// plain uses HTTP and JSON instead of the Go client. delay compares the median latency instead of the rate.
	plain, delay bool
	// keyed gives each producer its own key.
	keyed bool
	// queueFirst sends the first request through the ingress queue, as a freeze would.
	queueFirst bool
	// headline rows also form the produce group.
	headline bool
}

func logRows(d time.Duration) []logRow {
	var rows []logRow
	for _, p := range []struct {
		producers int
		goal      float64
	}{{1, 1.1}, {16, 1.2}, {128, 2.5}} {
		rows = append(rows, logRow{name: fmt.Sprintf("produce singles, %d producers", p.producers),
			goal: ratioAtLeast(p.goal), headline: true,
			spec: workload.Spec{Kind: "produce", Producers: p.producers, Batch: 1, Size: 100, For: d}})
	}
	rows = append(rows, keyedRows(d, "", 1, 16, 128)...)
	rows = append(rows,
		logRow{name: "produce singles by plain HTTP, 16 producers", goal: reported, plain: true, headline: true,
			spec: workload.Spec{Kind: "produce", Producers: 16, Batch: 1, Size: 100, For: d}},
		logRow{name: "produce batches of 100, 16 producers", goal: ratioAtLeast(2.5),
			spec: workload.Spec{Kind: "produce", Producers: 16, Batch: 100, Size: 100, For: d}},
		logRow{name: "delay to a consumer, 200 records/s", goal: ratioAtMost(2), delay: true,
			spec: workload.Spec{Kind: "delay", Consumers: 1, Fetch: 1, Size: 100, For: d}})
	for _, size := range []int{100, 1024} {
		rows = append(rows,
			logRow{name: fmt.Sprintf("produce, consume, acknowledge, singles of %d B", size), goal: ratioAtLeast(1.5),
				headline: size == 100,
				spec: workload.Spec{
					Kind: "flow", Producers: 128, Batch: 1, Size: size, Consumers: 16, Fetch: 1000, For: d,
				}},
			logRow{name: fmt.Sprintf("a backlog of %d B records", size), goal: ratioAtLeast(1.5),
				spec: workload.Spec{
					Kind: "backlog", Producers: 16, Batch: 100, Size: size, Consumers: 16, Fetch: 1000,
					Records: 200_000,
				}})
	}
	return rows
}

// logs compares the log with NATS JetStream that syncs before it acknowledges, both with 12 partitions on one disk.
func logs(ctx context.Context, e *env, c *harness.Cluster) { e.compareLogs(ctx, c, logRows(e.round)) }

// headlineLogs measures the headline rows of logs, in rounds of half the length.
func headlineLogs(ctx context.Context, e *env, c *harness.Cluster) {
	e.compareLogs(ctx, c, slices.DeleteFunc(logRows(e.round/2), func(r logRow) bool { return !r.headline }))
}

// logRivals are the baselines of the log. Either may be nil.
type logRivals struct {
	nats *natsServer
	// noNATS says why there is no NATS.
	noNATS   string
	previous *harness.Cluster
}

func (e *env) compareLogs(ctx context.Context, c *harness.Cluster, rows []logRow) {
	var rivals logRivals
	rivals.nats, rivals.noNATS = e.startNATS()
	if binary, ok := e.previousBinary(); ok {
		opts := harness.Options{Release: binary, Dir: filepath.Join(e.dir, "previous")}
		rivals.previous = e.cluster(ctx, opts, len(c.Agents))
	}
	for i, r := range rows {
		e.log("%s", r.name)
		e.logRow(ctx, c, fmt.Sprintf("log-%d", i), r, rivals)
	}
}

func (e *env) logRow(ctx context.Context, c *harness.Cluster, topic string, r logRow, rivals logRivals) {
	unit, figureOf := "/s", func(m workload.Result) float64 { return m.PerSecond }
	if r.delay {
		unit, figureOf = "ms", func(m workload.Result) float64 { return m.P50 }
	}
	measure := func(c *harness.Cluster, topic string) float64 {
		l := openLog(ctx, c, topic, r.plain)
		defer l.close()
		l.keyed, l.queueFirst = r.keyed, r.queueFirst
		defer e.profile(ctx, topic, c.Agents...)()
		figure := figureOf(must.Get(workload.Run(ctx, r.spec, l)))
		if r.keyed {
			e.log("%s: %.0f%s, with %d of %d requests queued", topic, figure, unit, l.queued.Load(), l.requests.Load())
		}
		return figure
	}
	var ours, nats, previous []float64
	for round := range e.runs {
		name := fmt.Sprintf("%s-%d", topic, round)
		turns := []func(){func() { ours = append(ours, measure(c, name)) }}
		if rivals.previous != nil {
			turns = append(turns, func() { previous = append(previous, measure(rivals.previous, name+"-previous")) })
		}
		if round%2 == 1 { // each turn is affected by the one before it
			slices.Reverse(turns)
		}
		if rivals.nats != nil {
			turns = append(turns, func() { nats = append(nats, figureOf(rivals.nats.run(ctx, r.spec))) })
		}
		for _, turn := range turns {
			turn()
			backoff.Sleep(ctx, settled) // the turn's data is deleted in the background
			syscall.Sync()
		}
	}
	e.add(against(r.name, ours, nats, unit, r.goal, "NATS: "+rivals.noNATS, "against NATS JetStream, synced"))
	if rivals.previous != nil {
		e.add(againstPrevious(r.name+", previous", ours, previous, unit, reported))
	}
}

// benchLog is a topic as workload.Log.
type benchLog struct {
	*client.Client
	topic             string
	keyed, queueFirst bool
	// agents receive plain HTTP requests in turn. If it is empty, the Go client is used.
	agents []string
	turn   atomic.Uint64
	// requests counts the Go client's produce requests, and queued those that went through an ingress queue.
	requests, queued atomic.Uint64
}

func openLog(ctx context.Context, c *harness.Cluster, topic string, plain bool) *benchLog {
	k := must.Get(client.New(client.Options{Controllers: c.ControllerAddresses()}))
	l := &benchLog{Client: k, topic: topic}
	if plain {
		for _, a := range c.Agents {
			l.agents = append(l.agents, a.Address)
		}
	}
	must.Get(k.Topics().CreateTopic(ctx, &planev1.CreateTopicRequest{Name: topic, Partitions: 12}))
	// A record that precedes the opening of its log would be queued.
	must.Do(c.API.AwaitOpen(ctx, topic))
	return l
}

func (l *benchLog) close() {
	// Best effort: each row has its own topic, so this only frees disk space.
	_, _ = l.Topics().DeleteTopic(context.Background(), &planev1.DeleteTopicRequest{Name: l.topic})
	l.Close()
}

// Produce implements workload.Log.
func (l *benchLog) Produce(ctx context.Context, worker int, records [][]byte) error {
	if len(l.agents) > 0 {
		return l.post(ctx, records)
	}
	first := l.requests.Add(1) == 1
	req := &nodev1.ProduceRequest{Topic: l.topic, Queue: first && l.queueFirst}
	var key []byte
	if l.keyed {
		key = fmt.Append(nil, "producer-", worker)
	}
	for _, r := range records {
		req.Records = append(req.Records, &nodev1.ProduceRecord{Key: key, Value: r})
	}
	res, err := l.Data().Produce(ctx, req)
	if res.GetWaitingAt() != "" {
		l.queued.Add(1)
	}
	return err
}

// plainHTTP keeps as many connections as there are producers.
var plainHTTP = &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: 256}}

func (l *benchLog) post(ctx context.Context, records [][]byte) error {
	type record struct {
		Value []byte `json:"value"`
	}
	body := struct {
		Records []record `json:"records"`
	}{}
	for _, r := range records {
		body.Records = append(body.Records, record{r})
	}
	b, err := json.Marshal(body)
	if err != nil {
		return err
	}
	to := l.agents[l.turn.Add(1)%uint64(len(l.agents))]
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+to+"/v1/topics/"+l.topic+"/produce",
		bytes.NewReader(b))
	if err != nil {
		return err
	}
	req.Header.Set("Content-Type", "application/json")
	res, err := plainHTTP.Do(req)
	if err != nil {
		return err
	}
	var text bytes.Buffer
	_, err = text.ReadFrom(res.Body)
	if err = errors.Join(err, res.Body.Close()); err == nil && res.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s", res.Status, text.String())
	}
	return err
}

// Consume implements workload.Log.
func (l *benchLog) Consume(ctx context.Context, _, most int) ([][]byte, func(context.Context) error, error) {
	res, err := l.Data().Consume(ctx, &nodev1.ConsumeRequest{
		Topic: l.topic, Group: "g", MaxRecords: uint32(most), Wait: durationpb.New(time.Second),
	})
	if err != nil {
		return nil, nil, err
	}
	var records [][]byte
	var receipts []string
	for _, r := range res.GetRecords() {
		records, receipts = append(records, r.GetValue()), append(receipts, r.GetReceipt())
	}
	return records, func(ctx context.Context) error {
		res, err := l.Data().Ack(ctx, &nodev1.AckRequest{Topic: l.topic, Receipts: receipts})
		if err == nil && len(res.GetErrors()) > 0 {
			err = errors.New(res.GetErrors()[0].GetMessage())
		}
		return err
	}, nil
}

// natsServer is one server with JetStream on the bench's disk.
type natsServer struct {
	server *harness.Process
	client string
}

const natsConfig = `listen: %s
max_pending: 256MB
jetstream {
  store_dir: %q
  sync_interval: always
  limits { batch { max_inflight_per_stream: 500, max_inflight_total: 5000 } }
}
`

// startNATS starts a server. If NATS is not installed, it returns nil and the reason.
func (e *env) startNATS() (*natsServer, string) {
	server := filepath.Join(filepath.Dir(e.rivals), "nats-server")
	for _, b := range []string{server, e.rivals} {
		if _, err := os.Stat(b); err != nil {
			return nil, err.Error()
		}
	}
	address := harness.FreeAddress()
	config := filepath.Join(e.dir, "nats.conf")
	must.Do(os.WriteFile(config, fmt.Appendf(nil, natsConfig, address, filepath.Join(e.dir, "nats")), 0o600))
	p := &harness.Process{Name: "nats", Address: address, Binary: server, Args: []string{"-c",
		config}, LogPath: filepath.Join(e.dir, "nats.log")}
	must.Do(p.Start())
	e.atEnd = append(e.atEnd, func() { _ = p.Kill() })
	return &natsServer{server: p, client: e.rivals}, ""
}

func (n *natsServer) run(ctx context.Context, s workload.Spec) workload.Result {
	return runRival(ctx, n.client, "log", n.server.Address, string(must.Get(json.Marshal(s))))
}
