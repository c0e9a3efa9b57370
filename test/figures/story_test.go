package figures_test

import (
	"context"
	"crypto/tls"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/mounts"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/test/rig/need"
)

const (
	// The first agent is drained, the second survives, and the third dies.
	drained, survivor, victim = "agent-1", "agent-2", "agent-3"

	recordSize = 2 << 10
	// At copyLimit, a partition of orders takes over four minutes, so no stage outlasts a copy.
	orderCount = 12_000
	copyLimit  = 16 << 10

	agentDisk  = 128 << 20
	day        = 24 * time.Hour
	caValidity = 365 * day
)

// TestEveryFigureIsTrue runs alone, because its daemons, Prometheus servers and browser load the machine fully.
func TestEveryFigureIsTrue(t *testing.T) {
	need.Slow(t)
	need.Programs(t, "prometheus", "chromium")
	s := newStory(t)

	s.produceAll()
	s.stage("produced")

	s.consumeSome()
	s.stage("partly consumed")

	s.run("cluster", "decommission", drained, "--yes")
	s.draining, s.verdict = drained, stalled
	s.stage("a drain while rebalancing is paused")

	s.set(&planev1.Settings{CopyRatePerNode: new(uint64(copyLimit)), RebalancePaused: new(false)})
	s.copying, s.verdict = true, moving
	s.stage("a throttled drain")

	s.finishDrain()
	s.stage("drained")

	s.restartWithCA(3 * day)
	s.verdict = degraded
	s.stage("an expiring CA")

	s.restartWithCA(caValidity)
	free := s.fillDisk(survivor)
	s.stage("a full disk")
	free()

	partition := s.killSourceOfMove()
	s.stage("a dead node")

	first := s.leader()
	s.must(first.Kill())
	s.stage("a new leader")

	// The leader that loses its quorum keeps running, so its last pushed gauges stay in Prometheus.
	second := s.follower(first)
	s.must(second.Kill())
	s.verdict = noLeader
	s.stage("no leader")

	s.must(first.Start())
	s.must(second.Start())
	s.restarts++
	s.verdict = degraded
	s.forcePromote(partition)
	s.stage("a forced promotion")
}

// story drives the cluster and records what it does in the ledger.
type story struct {
	*testing.T
	*ledger
	ctx       context.Context
	ca        *harness.Authority
	tlsDir    string
	observers []observer
	// restarted is the controller that runs with the expiring CA.
	restarted *harness.Process
}

func (s *story) must(err error) {
	s.Helper()
	must.OK(s, err)
}

func newStory(t *testing.T) *story {
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Minute)
	t.Cleanup(cancel)
	s := &story{T: t, ctx: ctx, tlsDir: t.TempDir(), ledger: &ledger{
		topics: map[string]string{}, firstCPU: map[string]float64{}, recordsIn: map[file]int{},
		script: script{
			accepted: map[string]int{}, queued: map[string]int{}, rerouted: map[string]int{},
			consumed: map[string]int{}, redelivered: map[string]int{}, acked: map[string]int{},
		},
	}}
	dialer := s.issueCertificates()
	receiver := harness.FreeAddress()
	common := append(harness.TLSArgs(s.tlsDir),
		"--telemetry-otlp-endpoint", "http://"+receiver, "--telemetry-interval", interval.String())
	var err error
	s.cluster, err = harness.New(harness.Options{
		Dir: t.TempDir(), Release: binary, Dialer: dialer, KeepDiskMarks: true,
		ControllerArgs: slices.Concat(common,
			[]string{"--lease-ttl", "5s", "--dead-after", "12s", "--tick", "200ms", "--plan-interval", "1s"}),
		AgentArgs: slices.Concat(common, []string{"--heartbeat-interval", "500ms", "--min-disk-free", "8MiB"}),
		// Each daemon has its own disk, so that other programs do not change its figures.
		Place: func(name string) (harness.Placement, error) {
			size := int64(agentDisk)
			if strings.HasPrefix(name, "ctl-") {
				size = 1 << 30
			}
			return harness.Placement{DataDir: filepath.Join(mounts.NewSmall(t, size).Dir, name)}, nil
		},
	})
	s.must(err)
	for _, name := range []string{drained, survivor, victim} {
		_, err := s.cluster.PrepareAgent(name, "--labels", "name="+name)
		s.must(err)
	}
	t.Cleanup(s.cluster.KillAll)
	servers := []*prometheus{s.startPrometheus("scraped"), s.startPrometheus("pushed")}
	s.forwardOTLP(receiver, servers[1])
	s.must(s.cluster.Start(ctx))
	s.must(s.cluster.StartAgain(ctx, s.cluster.Agents...))
	s.set(&planev1.Settings{
		RebalancePaused: new(true), RebalanceDelay: durationpb.New(100 * time.Millisecond),
		ReclaimAfter: durationpb.New(200 * time.Millisecond), ForcePromoteAfter: durationpb.New(time.Second),
	})
	s.observers = []observer{
		{"the CLI", comparing(s.readCLI)}, {"the API", comparing(s.readAPI)},
		{"the console", comparing(s.openConsole().read)},
	}
	for _, p := range servers {
		s.until("the "+p.name+" Prometheus has every counter at zero", func() error { return p.seesAll(ctx) })
		s.observers = append(s.observers, observer{"Prometheus, " + p.name, p.check})
	}
	for name, d := range s.now().daemons {
		s.firstCPU[name] = d.cpu
	}
	s.readHistory()
	s.firstRevision = s.revision
	return s
}

// issueCertificates writes the credentials that all daemons share, and returns a dialer that uses them.
func (s *story) issueCertificates() *harness.Dialer {
	var err error
	s.ca, err = harness.NewAuthority("figures")
	s.must(err)
	s.renewCA(caValidity)
	certificate, err := s.ca.Issue(s.tlsDir, "shared")
	s.must(err)
	s.certificateExpiry = time.Now().Add(90 * day)
	pool, err := harness.Trust(s.TempDir(), s.ca)
	s.must(err)
	dialer := new(harness.Dialer)
	dialer.Secure(&tls.Config{
		MinVersion: tls.VersionTLS13, RootCAs: pool, Certificates: []tls.Certificate{certificate},
	})
	return dialer
}

// renewCA replaces the daemons' CA file with a certificate for the same key.
func (s *story) renewCA(validity time.Duration) {
	s.caExpiry = time.Now().Add(validity)
	s.must(s.ca.Renew(s.caExpiry))
	_, err := harness.Trust(s.tlsDir, s.ca)
	s.must(err)
}

// restartWithCA restarts one controller with a CA of the given validity, which a daemon reads only at startup. The
// clients keep a CA that is valid for long.
func (s *story) restartWithCA(validity time.Duration) {
	if s.restarted == nil {
		s.restarted = s.follower(nil)
	}
	s.renewCA(validity)
	expiry := s.caExpiry
	s.must(s.restarted.Stop(time.Minute))
	s.must(s.cluster.StartAgain(s.ctx, s.restarted))
	s.renewCA(caValidity)
	s.caExpiry = expiry
	s.restarts++
}

// follower returns a controller that does not lead.
func (s *story) follower(except *harness.Process) *harness.Process {
	leader := s.leader()
	return s.cluster.Controllers[slices.IndexFunc(s.cluster.Controllers, func(p *harness.Process) bool {
		return p != except && p != leader
	})]
}

func (s *story) until(what string, fn func() error) {
	s.Helper()
	ctx, cancel := context.WithTimeout(s.ctx, max(time.Minute, *patience))
	defer cancel()
	if err := harness.Poll(ctx, what, fn); err != nil {
		s.Fatalf("%v\n%s", err, s.cluster.Logs())
	}
}

func (s *story) now() (t truth) {
	s.Helper()
	s.until("the disks are readable", func() (err error) { t, err = s.truth(); return err })
	return t
}

func (s *story) run(args ...string) string {
	s.Helper()
	out, err := s.cli(s.ctx, args...)
	s.must(err)
	return out
}

func (s *story) set(settings *planev1.Settings) {
	s.Helper()
	s.must(s.cluster.API.UpdateSettings(s.ctx, settings))
}

func (s *story) leader() *harness.Process {
	name, err := s.cluster.API.Leader(s.ctx)
	s.must(err)
	return s.cluster.Process(name)
}

func (s *story) createTopic(name string, flags ...string) {
	s.run(append([]string{"topic", "create", name}, flags...)...)
	s.must(s.cluster.API.AwaitOpen(s.ctx, name))
	assignments, err := s.cluster.API.Assignments(s.ctx, name)
	s.must(err)
	s.topics[fmt.Sprint(assignments[0].GetPartition().GetTopicId())] = name
}

// produce sends records through an agent. An empty key stands for many different ones.
func (s *story) produce(agent, topic, key string, count int) {
	s.Helper()
	for sent := 0; sent < count; {
		req := &nodev1.ProduceRequest{Topic: topic}
		for ; sent < count && len(req.Records) < 500; sent++ {
			k := key
			if k == "" {
				k = fmt.Sprint("key-", sent)
			}
			value := fmt.Appendf(nil, "%-*s", recordSize, marker)
			req.Records = append(req.Records, &nodev1.ProduceRecord{Key: []byte(k), Value: value})
		}
		// The call fails without accepting anything until the agent has learned of a new topic.
		s.until("the records are accepted", func() error {
			s.produceCalls++
			_, err := s.cluster.Data(s.cluster.Process(agent).Address).Produce(s.ctx, req)
			return err
		})
		s.accepted[agent] += len(req.Records)
	}
}

func (s *story) awaitRecords(topic string, n int) {
	s.Helper()
	s.until(topic+" holds its records", func() error {
		got := s.now().records(topic)
		return harness.Check(got >= n, "%d of %d", got, n)
	})
}

func (s *story) produceAll() {
	s.createTopic("orders", "--partitions", "6")
	s.createTopic("audit", "--partitions", "1", "--require", "name="+survivor)
	s.createTopic("audit-copy", "--follow", "audit", "--require", "name="+victim)
	s.produce(drained, "orders", "", orderCount)
	s.produce(survivor, "audit", "", 20)
	s.awaitRecords("orders", orderCount)
	s.awaitRecords("audit-copy", 20)
	for range 7 {
		began := time.Now()
		_, err := s.cluster.Data(s.cluster.Process(survivor).Address).Extend(s.ctx,
			&nodev1.ExtendRequest{Topic: "nothing", Receipts: []string{"none"}})
		s.must(harness.Check(err != nil, "a call for a missing topic succeeded"))
		s.failedCalls++
		s.slowestFailure = max(s.slowestFailure, time.Since(began))
	}
	s.readHistory()
}

// consume reads count records as the group "slow", and returns their receipts.
func (s *story) consume(topic string, count int, visibility time.Duration) (receipts []string) {
	owners := s.now().partitions
	s.until("the records are delivered", func() error {
		res, err := s.cluster.Data(s.cluster.Process(survivor).Address).Consume(s.ctx, &nodev1.ConsumeRequest{
			Topic: topic, Group: "slow", MaxRecords: uint32(count - len(receipts)),
			VisibilityTimeout: durationpb.New(visibility),
		})
		if err != nil {
			return err
		}
		for _, r := range res.GetRecords() {
			s.consumed[owners[fmt.Sprint(topic, "/", r.GetPartition())].node]++
			receipts = append(receipts, r.GetReceipt())
		}
		return harness.Check(len(receipts) == count, "%d of %d", len(receipts), count)
	})
	return receipts
}

func (s *story) consumeAndAck(topic string, count int) {
	_, err := s.cluster.Data(s.cluster.Process(survivor).Address).Ack(s.ctx,
		&nodev1.AckRequest{Topic: topic, Receipts: s.consume(topic, count, 5*time.Minute)})
	s.must(err)
	s.acked[topic] += count
}

// consumeSome leaves most partitions of orders unread, and has every record of audit delivered twice.
func (s *story) consumeSome() {
	s.consumeAndAck("orders", 10)
	s.consume("audit", 20, time.Second)
	s.consumeAndAck("audit", 20)
	s.redelivered[survivor] += 20
}

func (s *story) finishDrain() {
	s.copying = false
	s.flipped = len(s.now().owned(drained))
	s.set(&planev1.Settings{CopyRatePerNode: new(uint64(0))})
	s.until("the drained agent exits", func() error {
		return harness.Check(!s.cluster.Process(drained).Running(), "it runs")
	})
	s.set(&planev1.Settings{RebalancePaused: new(true)})
	s.draining, s.left, s.verdict = "", drained, fine
	s.readHistory()
}

// fillDisk leaves less than the reserve on a node's disk, and returns the function that frees it.
func (s *story) fillDisk(node string) (free func()) {
	ballast := filepath.Join(filepath.Dir(s.cluster.Process(node).DataDir), "ballast")
	unused := int((1 - s.now().daemons[node].diskUsed) * agentDisk)
	s.must(os.WriteFile(ballast, make([]byte, unused-4<<20), 0o600))
	s.full = node
	return func() {
		s.must(os.Remove(ballast))
		s.full = ""
		s.until("the cluster has recovered", func() error {
			status, err := s.cluster.API.Status(s.ctx)
			for _, f := range status.GetFindings() {
				if strings.HasPrefix(f.GetCause(), "disk_") {
					return fmt.Errorf("%s", f.GetText())
				}
			}
			return err
		})
	}
}

// killSourceOfMove starts a slow move, and kills its source right after that has acknowledged more records.
func (s *story) killSourceOfMove() (partition string) {
	s.createTopic("inbox", "--partitions", "1", "--require", "name="+victim)
	owned := s.now().owned(victim)
	partition = owned[len(owned)-1] // the topic that sorts last is orders
	key := s.keyOf(partition)
	before := s.now()
	s.set(&planev1.Settings{CopyRatePerNode: new(uint64(copyLimit))})
	s.run("cluster", "move", "start", partition, "--to", survivor)
	s.until("the destination has some records", func() error {
		return harness.Check(s.now().moves[partition].copied > 15*recordSize, "too few")
	})

	// A counter loses what it counted after its last scrape, so these go through the survivor.
	const last = 300
	s.produce(survivor, "orders", key, last)
	s.awaitRecords("orders", before.records("orders")+last)
	s.until("no record is queued", func() error { return s.cluster.API.QueuesEmpty(s.ctx) })
	s.must(s.cluster.Process(victim).Kill())
	s.dead, s.unreported, s.verdict = victim, last*recordSize*11/10, degraded

	// Records for the dead node go to another partition, or stay queued if their topic has none.
	s.produce(survivor, "orders", key, 50)
	s.rerouted[survivor] += 50
	s.awaitRecords("orders", before.records("orders")+last+50)
	s.produce(survivor, "inbox", "", 30)
	s.queued[survivor] += 30
	s.produce(survivor, "audit", "", 40)
	s.awaitRecords("audit", 60)
	s.readHistory()
	return partition
}

// keyOf produces single records to orders until it has found a key that is routed to a partition.
func (s *story) keyOf(partition string) string {
	for i := 0; ; i++ {
		before, key := s.now(), fmt.Sprint("probe-", i)
		s.produce(survivor, "orders", key, 1)
		s.awaitRecords("orders", before.records("orders")+1)
		if s.now().partitions[partition].records > before.partitions[partition].records {
			return key
		}
	}
}

func (s *story) forcePromote(partition string) {
	acknowledged := s.now().partitions[partition].records
	s.until("the copy is promoted", func() (err error) {
		s.lossText, err = s.cli(s.ctx, "cluster", "move", "force-promote", partition, "--accept-loss")
		return err
	})
	s.must(s.cluster.API.AwaitOpen(s.ctx, "orders"))
	s.lost = acknowledged - s.now().partitions[partition].records
	s.must(harness.Check(s.lost > 0, "the promotion lost nothing"))
	s.forced++
	s.readHistory()
}

// readHistory records the figures that only the controllers know.
func (s *story) readHistory() {
	s.until("the history has every move", func() error {
		res, err := s.cluster.API.Moves(s.ctx, true)
		if err != nil {
			return err
		}
		s.revision, s.freezes, s.retries, s.notCaughtUp = int(res.GetRevision()), nil, 0, 0
		for _, m := range res.GetHistory() {
			stats := m.GetStats()
			if stats.GetAttempts() == 0 {
				return fmt.Errorf("move %d has no statistics", m.GetMoveId())
			}
			s.retries += int(stats.GetAttempts()) - 1
			if m.GetKind() == planev1.OutcomeKind_OUTCOME_KIND_FLIPPED {
				s.freezes = append(s.freezes, stats.GetFreeze().AsDuration())
				s.notCaughtUp += bit(!stats.GetConverged())
			}
		}
		return harness.Check(len(res.GetHistory()) == s.flipped+s.forced, "it has %d", len(res.GetHistory()))
	})
}
