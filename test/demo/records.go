package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/faults"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// The demo's topics.
const (
	topicOrders = "orders"
	topicAudit  = "orders-audit"
	topicEmpty  = "returns"
	topicCopy   = "orders-copy" // follows orders
)

var topics = map[string]uint32{topicOrders: 24, topicAudit: 24, topicEmpty: 16, topicCopy: 24}

// bulkSize is the size of a bulk record's value.
const bulkSize = 4 << 10

type records struct {
	demo
	server     string // path of the etcd binary; empty for Raft
	loadMiB    int
	minRecords int
	sabotage   string

	etcd    *harness.Etcd
	ledger  *harness.Ledger
	load    *harness.Load
	owners  *harness.Owners
	emptyID uint64 // of topicEmpty, which comes last
}

func playRecords(args []string) int {
	d := &records{demo: demo{kills: true}, ledger: harness.NewLedger()}
	flag.StringVar(&d.server, "etcd", "", "etcd's server `binary`: three members of it keep the controllers' log")
	flag.IntVar(&d.loadMiB, "load-mib", 544,
		"how much is loaded before anything moves; a quarter of it goes to one partition")
	flag.IntVar(&d.minRecords, "min-records", 200_000, "how many records must be acknowledged for a PASS")
	flag.Func("sabotage",
		"make it fail: drop-record loses one acknowledged record from a log, skip-kill leaves a kill out",
		func(how string) error {
			if d.sabotage = how; how != "" && how != sabotageDropRecord && how != sabotageSkipKill {
				return fmt.Errorf("it is neither %s nor %s", sabotageDropRecord, sabotageSkipKill)
			}
			return nil
		})
	return d.run(args, d.play, func() error {
		if d.etcd != nil {
			_ = d.etcd.Stop()
		}
		return nil
	}, &d.server)
}

// play runs all stages. It returns the results even if a stage fails.
func (d *records) play(ctx context.Context) (string, error) {
	watchCtx, stopWatch := context.WithCancel(ctx)
	defer stopWatch()
	consumeCtx, stopConsumers := context.WithCancel(ctx)
	defer stopConsumers()
	err := d.perform(ctx, 3*time.Minute, []stage{
		{"start 3 controllers and 3 agents", d.startCluster},
		{"create topics", d.createTopics},
		{"start producers and consumers, load", func(ctx context.Context) {
			d.owners = d.cluster.WatchOwners(watchCtx, d.cluster.ControllerAddresses())
			d.loadTopics(ctx, consumeCtx)
		}},
		{"add agent-4: rebalance; kill -9 the source agent-2 while it is frozen", d.rebalance},
		{"decommission agent-1; kill -9 a destination during catch-up and the leader between freeze and flip",
			d.decommission},
	})
	if d.load != nil {
		if err == nil {
			err = d.perform(ctx, time.Minute, []stage{{"produce the remaining records", d.produceEnough}})
		}
		d.load.StopProducers()
		if err == nil {
			err = must.Catch(func() { d.settle(ctx, consumeCtx) })
		}
		stopConsumers()
		d.load.WaitConsumers()
		if n := d.ledger.Outstanding(); n > 0 {
			d.sayf("%d records were not delivered; read the topics to see whether they are lost", n)
			err = errors.Join(err, d.load.FindLost(ctx, d.cluster.API))
		}
	}
	figures := d.judge(ctx)
	stopWatch()
	if d.owners != nil {
		d.owners.Wait()
	}
	return figures, err
}

func (d *records) startCluster(ctx context.Context) {
	var endpoints []string
	if d.server != "" {
		d.sayf("  3 members of etcd keep the log")
		d.etcd = must.Get(harness.StartEtcd(ctx, d.server, d.dir, 3))
		endpoints = d.etcd.Endpoints
	}
	d.start(ctx, harness.Options{
		Etcd: endpoints,
		// These processes are killed at fault points.
		FaultsFor: func(name string) bool {
			return strings.HasPrefix(name, "ctl-") || name == "agent-2" || name == "agent-3"
		},
	})
	must.Do(d.cluster.AddAgents(ctx, 3))
}

func (d *records) createTopics(ctx context.Context) {
	for _, t := range []*planev1.CreateTopicRequest{
		{Name: topicOrders}, {Name: topicAudit, Parent: topicOrders}, {
			Name: topicCopy, Parent: topicOrders, Follow: true,
		}, {Name: topicEmpty},
	} {
		t.Partitions, t.RequestId = topics[t.GetName()], "create-"+t.GetName()
		d.emptyID = must.Get(harness.Call(ctx, d.cluster.API, harness.Clients.CreateTopic, t)).GetTopic().GetTopicId()
	}
}

func (d *records) loadTopics(ctx, consumeCtx context.Context) {
	d.load = d.cluster.NewLoad(d.ledger, d.cluster.AgentAddresses())
	for i, topic := range []string{topicOrders, topicAudit} {
		for n := range 2 {
			d.load.Consume(consumeCtx, topic, "demo", i+n)
			d.load.Produce(consumeCtx, harness.Producer{
				Topic: topic, Batch: 20, Size: 200, Pause: 15 * time.Millisecond, Start: i + n, Keys: 997,
			})
		}
	}
	bulk := d.cluster.NewLoad(d.ledger, d.cluster.AgentAddresses())
	records := uint64(d.loadMiB) << 20 / bulkSize
	for i := range 4 {
		p := harness.Producer{Topic: topicOrders, Batch: 200, Size: bulkSize, Records: records / 4, Start: i, Keys: 499}
		switch i {
		case 0:
			p.Keys = 1 // all of it goes to one partition
		case 1:
			p.Topic = topicAudit
		}
		bulk.Produce(ctx, p)
	}
	done := make(chan struct{})
	go func() { bulk.WaitProducers(); close(done) }()
	for {
		select {
		case <-done:
			must.Do(ctx.Err())
			return
		case <-time.After(2 * time.Second):
			t := d.ledger.Tally()
			d.sayf("  acknowledged %d, delivered %d", t.Acknowledged, t.Delivered)
		}
	}
}

func (d *records) rebalance(ctx context.Context) {
	d.arm(ctx, &kill{
		process: "agent-2", point: faults.HandoffFrozen, topic: topicOrders, skipped: d.sabotage == sabotageSkipKill,
	})
	must.Get(d.cluster.AddAgent(ctx, "agent-4"))
	d.load.SetAgents(d.cluster.AgentAddresses())
	d.settled(ctx, 0, func(members map[string]*planev1.Member) error { return evenly(members, 4) })
}

func (d *records) decommission(ctx context.Context) {
	d.arm(ctx, &kill{process: "agent-3", point: faults.MoveFileStaged, topic: topicOrders},
		&kill{process: must.Get(d.cluster.API.Leader(ctx)), leader: true, point: faults.LeaderFlipAsked,
			topic: topicOrders})
	d.drain(ctx, 0, func(members map[string]*planev1.Member) error {
		if members["agent-1"] != nil {
			return fmt.Errorf("agent-1 is a member: %s", strings.Join(members["agent-1"].GetBlockers(), "; "))
		}
		return evenly(members, 3)
	})
	d.load.SetAgents(d.cluster.AgentAddresses()[1:])
	must.Do(d.cluster.Process("agent-1").Stop(15 * time.Second))
	d.sayf("  agent-1 is gone, its process has ended")
}

// produceEnough waits until enough records were acknowledged for a pass.
func (d *records) produceEnough(ctx context.Context) {
	must.Do(harness.Poll(ctx, "enough records are acknowledged", func() error {
		n := d.ledger.Tally().Acknowledged
		return harness.Check(n >= d.minRecords+d.minRecords/20, "%d are", n)
	}))
}

// settle stops the load and waits until everything acknowledged was delivered.
func (d *records) settle(ctx, consumeCtx context.Context) {
	d.sayf("producers stopped; consumers drain")
	limit, cancel := context.WithTimeout(consumeCtx, 3*time.Minute)
	defer cancel()
	must.Do(d.load.Drain(limit))
	if d.sabotage == sabotageDropRecord {
		d.dropRecord(ctx) // after the drain, so that it is the only undelivered record
		return
	}
	t, err := d.load.AuditCopy(limit, topicOrders, topicCopy)
	d.sayf("  %s has delivered %d of %d records", topicCopy, t.Delivered, t.Acknowledged)
	must.Do(err)
}

// judge prints the moves, records any failures, and returns the results for the verdict line.
func (d *records) judge(ctx context.Context) string {
	t := d.ledger.Tally()
	if t.Acknowledged < d.minRecords {
		d.failf("%d records were acknowledged, at least %d are needed", t.Acknowledged, d.minRecords)
	}
	for _, s := range slices.Concat(t.Faults(), t.Refused()) {
		d.failf("%s", s)
	}
	if d.owners != nil {
		for _, s := range d.owners.Violations() {
			d.failf("two owners, or a broken watch: %s", s)
		}
	}
	moves := d.judgeMoves(ctx, 3)
	freezes := table(moves)
	if err := d.judgeMembers(ctx); err != nil {
		d.failf("%v", err)
	}
	one := func(took time.Duration) string { return formatQuantile([]time.Duration{took}, 1) }
	return fmt.Sprintf("acknowledged=%d delivered=%d lost=%d duplicates=%d moves=%d freeze_p50_ms=%s "+
		"freeze_p99_ms=%s produce_p99_ms=%s produce_max_ms=%s consume_gap_max_ms=%s",
		t.Acknowledged, t.Delivered, t.Lost, t.Duplicates, len(moves), formatQuantile(freezes, 0.5),
		formatQuantile(freezes, 0.99), one(t.ProduceP99), one(t.ProduceMax), one(t.ConsumeGapMax))
}

func (d *records) judgeMembers(ctx context.Context) error {
	if d.cluster == nil || ctx.Err() != nil {
		return nil
	}
	limit, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	members, err := d.cluster.API.Members(limit)
	if err != nil {
		return fmt.Errorf("list members: %w", err)
	}
	if members["agent-1"] != nil {
		d.failf("agent-1 was decommissioned and is still a member")
	}
	return evenly(members, 3)
}

// table prints the moves, and returns how long each was frozen.
func table(moves []*planev1.MoveRecord) (freezes []time.Duration) {
	w := tabwriter.NewWriter(os.Stdout, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "partition\tfrom\tto\tbytes\tseconds\tMB/s\tfreeze ms\tconverged")
	for _, r := range moves {
		s := r.GetStats()
		freeze := s.GetFreeze().AsDuration()
		if s.GetDuration().AsDuration() > 0 {
			freezes = append(freezes, freeze)
		}
		seconds := s.GetDuration().AsDuration().Seconds()
		rate := 0.0
		if seconds > 0 {
			rate = float64(s.GetBytes()) / 1e6 / seconds
		}
		fmt.Fprintf(w, "%s/%d\t%s\t%s\t%s\t%.2f\t%.1f\t%s\t%t\n",
			r.GetPartition().GetTopic(), r.GetPartition().GetIndex(), r.GetSource(),
			r.GetDestination(), humanize.IBytes(s.GetBytes()), seconds, rate, formatQuantile([]time.Duration{freeze},
				1),
			s.GetConverged())
	}
	_ = w.Flush()
	return freezes
}

// evenly checks that there are n nodes, whose partition counts differ by at most one.
func evenly(members map[string]*planev1.Member, n int) error {
	total := 0
	for _, p := range topics {
		total += int(p)
	}
	if len(members) != n {
		return fmt.Errorf("there are %d members, want %d", len(members), n)
	}
	owned := 0
	for _, id := range slices.Sorted(maps.Keys(members)) {
		k := int(members[id].GetOwned())
		owned += k
		if k < total/n || k > (total+n-1)/n {
			return fmt.Errorf("%s owns %d of %d partitions, want %d or %d", id, k, total, total/n, (total+n-1)/n)
		}
	}
	return harness.Check(owned == total, "%d of %d partitions have a member as owner", owned, total)
}

// Sabotage modes, with which the demo's test checks that it can fail.
const (
	sabotageDropRecord = "drop-record"
	sabotageSkipKill   = "skip-kill"
)

// maxAckDelay bounds the time that an owner needs to acknowledge an append.
const maxAckDelay = time.Second

// dropRecord simulates a disk that lied about a sync. It produces one record that is not consumed, and truncates it
// while its owner is down.
func (d *records) dropRecord(ctx context.Context) {
	single := d.cluster.NewLoad(d.ledger, d.cluster.AgentAddresses()[1:])
	single.Produce(ctx, harness.Producer{Topic: topicEmpty, Batch: 1, Size: 100, Records: 1, Keys: 1})
	single.WaitProducers()
	pattern := filepath.Join(d.dir, "agent-*", "store", "partitions", strconv.FormatUint(d.emptyID, 10), "*", "*.log")
	var file string
	must.Do(harness.Poll(ctx, "the record is in a log", func() error {
		files := must.Get(filepath.Glob(pattern))
		i := slices.IndexFunc(files, func(f string) bool {
			st, err := os.Stat(f)
			return err == nil && st.Size() > 100
		})
		if i < 0 {
			return errors.New("no log of the empty topic has bytes")
		}
		file = files[i]
		return nil
	}))
	// Wait until the accepting agent has the owner's acknowledgement. Otherwise it would resend the record.
	backoff.Sleep(ctx, maxAckDelay)
	must.Do(harness.Poll(ctx, "no agent has it queued", func() error { return d.cluster.API.QueuesEmpty(ctx) }))
	rel := must.Get(filepath.Rel(d.dir, file))
	owner := d.cluster.Process(rel[:len("agent-N")])
	must.Do(owner.Kill())
	must.Do(os.Truncate(file, must.Get(os.Stat(file)).Size()-1))
	d.sayf("  sabotage: cut one byte off %s", rel)
	must.Do(d.cluster.StartAgain(ctx, owner))
	limit, cancel := context.WithTimeout(ctx, 10*time.Second)
	defer cancel()
	single.Consume(limit, topicEmpty, "demo", 0)
	single.WaitConsumers()
}
