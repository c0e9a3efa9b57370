package sim

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/nodeagent/dataplane"
	"github.com/naradctl/naradctl-plane/nodeagent/partitionlog"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// simLogs gives the data plane the node's open logs, wrapped so that every acknowledgement is checked.
type simLogs struct{ n *node }

// Log implements dataplane.Logs.
func (s simLogs) Log(p cluster.PartitionID) (dataplane.Log, error) {
	l, err := s.n.store.Log(p)
	if err != nil {
		return nil, err
	}
	return simLog{l, s.n, p}, nil
}

// simLog is a node's open log. Two values for the same open log compare equal.
type simLog struct {
	*partitionlog.Log
	n *node
	p cluster.PartitionID
}

// Append implements dataplane.Log. It occasionally injects sync failures.
func (l simLog) Append(ctx context.Context, records []store.Record) (cluster.Offset, error) {
	n, frozen := l.n, l.Frozen()
	n.w.lineage.taking(l, records)
	restoreSyncs := n.mayFailSyncs()
	first, err := l.Log.Append(ctx, records)
	restoreSyncs()
	if err != nil {
		return first, err
	}
	if frozen != nil {
		n.w.violated("I6", "%s acknowledges %s of %s, which is frozen for move %d, handoff %d",
			n.id, records[0].Key, l.p, frozen.MoveID, frozen.Handoff)
	}
	for i, r := range records {
		n.w.ledger.appended(n, l.p, first+cluster.Offset(i), r)
	}
	return first, nil
}

// mayFailSyncs occasionally fails the next sync, or every sync until the returned function is called.
func (n *node) mayFailSyncs() (restore func()) {
	if n.w.permille(8) {
		n.fs.failSyncs = 1
		n.fs.failAllSyncs = n.w.rng.IntN(2) == 0
	}
	if n.fs.failAllSyncs && n.w.rng.IntN(2) == 0 {
		n.w.after(0, n.restartThenCutPower)
	}
	return func() { n.fs.failSyncs, n.fs.failAllSyncs = 0, false }
}

// hiddenTail occasionally leaves a hidden tail: a record that is written but not acknowledged, either because its sync
// fails or because the lease expires during the sync. The lease is restored afterwards.
func (n *node) hiddenTail(p cluster.PartitionID) {
	t, exists := n.w.truth.view.Topics[p.Topic]
	l, err := n.store.Log(p)
	if err != nil || !exists || t.Follows || !n.w.permille(100) { // a follower gets hidden tails from its own appends
		return
	}
	if lease := n.lease; n.w.rng.IntN(2) == 0 {
		n.fs.failSyncs = 1
		defer func() { n.fs.failSyncs = 0 }()
	} else {
		n.fs.stall = func() { n.lease = 0 }
		defer func() { n.fs.stall, n.lease = nil, lease }()
	}
	r := store.Record{Key: []byte(n.w.ledger.id(t)), Value: []byte("hidden"), Time: n.now().UnixMilli()}
	if _, err := l.Append(context.Background(), []store.Record{r}); err == nil {
		n.w.violated("I2", "%s acknowledges %s of %s, which it has no right to", n.id, r.Key, p)
	}
}

// Commit implements dataplane.Log.
func (l simLog) Commit(group string, off cluster.Offset, acked cluster.OffsetRanges) error {
	if err := l.Log.Commit(group, off, acked); err != nil {
		return err
	}
	l.n.w.ledger.committed(l, off)
	return nil
}

// deliver drains one partition's ingress queue to its owner. It is the dispatcher's worker, on virtual time.
func (n *node) deliver(p *proc, q cluster.PartitionID) {
	v := n.plane.Delivery(q)
	for {
		switch s := v.Next(); s.Kind {
		case dataplane.StepIdle:
			return
		case dataplane.StepAppend:
			sent := n.now()
			resp, err := n.appendAt(p, s.Route.Owner, s.AppendRequest(n.id))
			v.Ended(s, dataplane.AnswerOf(resp, err), sent)
		case dataplane.StepWait:
			// A route change ends the wait, so poll for one.
			p.sleep(min(s.Until.Sub(n.now()), 30*time.Millisecond))
		case dataplane.StepPause:
			p.sleep(s.Until.Sub(n.now()))
		}
	}
}

// producer produces records to random nodes until the fault phase ends.
func (w *World) producer(from host) func(p *proc) {
	return func(p *proc) {
		for !w.faultsOver {
			p.sleep(w.between(10*time.Millisecond, w.opts.pace))
			if topics := w.logs(); len(topics) > 0 {
				topic := pick(w, topics)
				w.produce(p, from, pick(w, w.nodes), topic)
			}
		}
	}
}

func (w *World) produce(p *proc, from host, to *node, topic cluster.Topic) {
	req := &nodev1.ProduceRequest{Topic: topic.Name, Queue: w.rng.IntN(2) == 0}
	var ids []string
	for range 1 + w.rng.IntN(3) {
		id, size := w.ledger.id(topic), 10+w.rng.IntN(300)
		ids = append(ids, id)
		req.Records = append(req.Records, &nodev1.ProduceRecord{
			Key: []byte(id), Value: fmt.Appendf(nil, "%0*d", size, len(id)),
		})
	}
	ok, _ := call(p, from, to.host, callTimeout, func(reply func(bool)) {
		if !to.up() {
			return
		}
		// Produce would block on a topic that the node does not know yet.
		if t, known := to.router.Topic(topic.Name); !known || t.ID != topic.ID {
			return
		}
		to.life.spawn(func(p *proc) {
			if _, err := to.plane.Data().Produce(p.ctx(), req); err != nil {
				return
			}
			for _, id := range ids {
				w.ledger.queued(to, id)
			}
			reply(true)
		})
	})
	if ok {
		for _, id := range ids {
			w.ledger.acknowledged(id)
		}
	}
}

// consumer reserves records using a random node's routes. It acknowledges them out of order, some late or never.
func (w *World) consumer(from host) func(p *proc) {
	return func(p *proc) {
		for {
			p.sleep(w.between(20*time.Millisecond, 120*time.Millisecond))
			via := pick(w, w.nodes)
			if !via.up() {
				continue
			}
			for _, t := range w.logs() {
				w.consume(p, from, via, t)
			}
		}
	}
}

// consume fetches from each owner of a topic's partitions, according to via's routes.
func (w *World) consume(p *proc, from host, via *node, topic cluster.Topic) {
	byOwner := map[cluster.NodeID][]uint32{}
	for _, r := range via.router.Routes(topic.ID) {
		byOwner[r.Owner] = append(byOwner[r.Owner], r.Partition.Index)
	}
	for _, id := range sortedKeys(byOwner, cmp.Compare[cluster.NodeID]) {
		to := w.node(id)
		if to == nil || !w.faultsOver && w.rng.IntN(3) > 0 {
			continue
		}
		req := &nodev1.ConsumeOwnedRequest{
			TopicId: uint64(topic.ID), Indexes: byOwner[id], Group: group, MaxRecords: uint32(1 + w.rng.IntN(20)),
			MaxBytes: 1 << 16, VisibilityTimeout: durationpb.New(w.between(time.Second, 3*time.Second)),
		}
		got, ok := call(p, from, to.host, callTimeout, func(reply func(handed)) {
			to.handle(func(ctx context.Context) {
				if resp, err := to.plane.Owner().ConsumeOwned(ctx, req); err == nil {
					reply(handed{resp.GetRecords(), w.handsOut(to, topic.ID, resp.GetRecords())})
				}
			})
		})
		if ok && len(got.records) > 0 {
			w.settle(p, from, to, topic, got)
		}
	}
}

// settle records a delivery and acknowledges most of its records.
func (w *World) settle(p *proc, from host, to *node, topic cluster.Topic, got handed) {
	for _, r := range got.records {
		id := w.lineage.name(topic.ID, string(r.GetKey()))
		if w.ledger.topic[id] != topic.ID {
			w.violated("deletion", "%s hands out %s of topic %d as of %d", to.id, id, w.ledger.topic[id], topic.ID)
		}
		w.ledger.delivered[id]++
	}
	records := slices.Clone(got.records)
	w.rng.Shuffle(len(records), func(i, j int) { records[i], records[j] = records[j], records[i] })
	if w.chance(10) {
		return // the consumer died
	}
	if w.chance(10) {
		p.sleep(w.between(0, 4*time.Second))
	}
	w.holdThroughMove(p, cluster.PartitionID{Topic: topic.ID, Index: records[0].GetPartition()})
	// Acknowledge one partition per request, because an owner handles several partitions in real goroutines.
	slices.SortStableFunc(records, func(a, b *nodev1.ConsumedRecord) int {
		return cmp.Compare(a.GetPartition(), b.GetPartition())
	})
	for len(records) > 0 {
		n, most := 0, 1+w.rng.IntN(10)
		var receipts []string
		for ; n < min(len(records), most) && records[n].GetPartition() == records[0].GetPartition(); n++ {
			if !w.chance(5) {
				w.ledger.positions.ack(topic.ID, records[n].GetPartition(),
					w.lineage.name(topic.ID, string(records[n].GetKey())), got.after)
				receipts = append(receipts, records[n].GetReceipt())
			}
		}
		q := cluster.PartitionID{Topic: topic.ID, Index: records[0].GetPartition()}
		records = records[n:]
		if len(receipts) == 0 {
			continue
		}
		w.ack(p, from, to, q, receipts)
	}
}
