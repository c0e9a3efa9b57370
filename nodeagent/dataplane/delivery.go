package dataplane

import (
	"cmp"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// Delivery brings one partition's queue to the owners, one step after the other. It decides and keeps the queue, and
// neither waits nor sends: Next says what to do, and for an append Ended takes what came of it. The dispatcher's
// workers drive it, and simulations do. There is one at a time for a partition; it is not safe for concurrent use.
type Delivery struct {
	d     *dispatcher
	p     cluster.PartitionID
	a     attempt
	batch []*chunk
	// failures counts what the agent's own database refused in a row.
	failures int
	// pause is until when nothing is done.
	pause time.Time
}

// StepKind is what a Step asks for.
type StepKind uint8

// The values of StepKind.
const (
	// StepAppend: send AppendRequest to Route's owner, and call Ended.
	StepAppend StepKind = iota + 1
	// StepWait: until the routes change, at Until at the latest.
	StepWait
	// StepPause: until Until.
	StepPause
	// StepIdle: the queue is empty. The delivery is over; a later record wakes another one.
	StepIdle
)

// Step is what is to be done next.
type Step struct {
	Kind  StepKind
	Route Route
	Until time.Time
	batch []*chunk
	// reroute says that Route is another partition than the records' own.
	reroute bool
}

// Drive has wake called for every partition whose queue begins to have something to deliver, now and later, for who
// drives deliveries by hand instead of calling Run. wake must not block.
func (s *Service) Drive(wake func(cluster.PartitionID)) { s.in.attach(wake) }

// Delivery begins the delivery of a partition that wake was called for.
func (s *Service) Delivery(p cluster.PartitionID) *Delivery {
	return &Delivery{d: s.dispatcher, p: p}
}

// Next says what to do. After StepIdle the delivery must not be used again.
func (v *Delivery) Next() Step {
	for {
		now := v.d.s.deps.Now()
		if v.pause.After(now) {
			return Step{Kind: StepPause, Until: v.pause}
		}
		if v.batch == nil {
			batch, err := v.d.s.in.take(v.p, uint64(cmp.Or(v.d.s.cfg.BatchBytes, batchBytes)))
			if err != nil {
				v.unusable(err)
				continue
			}
			if len(batch) == 0 {
				v.d.setStuck(v.p, false)
				return Step{Kind: StepIdle}
			}
			v.batch = batch
		}
		s := v.d.look(v.p, v.a)
		s.keyed = slices.ContainsFunc(v.batch, (*chunk).keyed)
		var next decision
		next, v.a = decide(v.a, s, v.d.s.cfg.RerouteAfter)
		switch next.action {
		case actDiscard:
			n := amountOf(v.batch...).records
			v.d.s.Stats.Discarded.Add(n)
			v.d.s.log.Warn("records of a deleted topic are dropped", zap.Stringer("partition", v.p),
				zap.Uint64("records", n))
			v.done()
		case actSend:
			return Step{Kind: StepAppend, Route: s.route, batch: v.batch}
		case actReroute:
			v.d.setStuck(v.p, true)
			if route, ok := v.other(); ok {
				return Step{Kind: StepAppend, Route: route, batch: v.batch, reroute: true}
			}
		default:
			v.d.setStuck(v.p, true)
			v.d.s.in.shedWhenTight(v.p)
			return Step{Kind: StepWait, Until: next.until}
		}
	}
}

// other picks another partition for the batch.
func (v *Delivery) other() (Route, bool) {
	route, ok := v.d.s.router.pickOther(v.p.Topic, v.d.unfit(v.p))
	if !ok {
		return Route{}, false
	}
	if now := v.d.s.deps.Now(); !v.d.s.peers.to(route).unreachable(now).IsZero() {
		v.a = v.a.afterReroute(errPeerDown, now)
		return Route{}, false
	}
	return route, true
}

// Ended takes why an append failed that was sent at sent, or nil. Only an acknowledgement in time ends the batch (I2,
// I10).
func (v *Delivery) Ended(s Step, err error, sent time.Time) {
	now := v.d.s.deps.Now()
	judged := judge(err, sent, v.d.leaseNow(), v.d.s.deps.LeaseTTL())
	if err == nil && judged != nil {
		v.d.s.Stats.Late.Add(1)
	}
	if s.reroute {
		v.a = v.a.afterReroute(judged, now)
	} else {
		v.a = v.a.after(judged, s.Route, now)
		v.d.setStuck(v.p, judged != nil)
	}
	if judged != nil {
		v.d.note(s.Route, judged)
		return
	}
	n := amountOf(v.batch...)
	v.d.s.Stats.Delivered.Add(n.records)
	if s.reroute {
		v.d.s.Stats.Rerouted.Add(n.records)
	}
	if v.done() && n.bytes < lingerBytes {
		v.pause = now.Add(lingerTime)
	}
}

// done removes the batch from the queue. When that fails it is taken, and delivered, again.
func (v *Delivery) done() bool {
	batch := v.batch
	v.batch = nil
	if err := v.d.s.in.done(v.p, batch); err != nil {
		v.unusable(err)
		return false
	}
	v.failures = 0
	return true
}

// unusable backs off from the agent's own database. Nothing was removed, so nothing is lost.
func (v *Delivery) unusable(err error) {
	v.failures++
	v.d.s.log.Error("the ingress queue failed; delivery is delayed", zap.Stringer("partition", v.p), zap.Error(err))
	v.pause = v.d.s.deps.Now().Add(backoff(v.failures))
}

// AppendRequest is a step's append for the owner's server.
func (s Step) AppendRequest(from cluster.NodeID) *nodev1.AppendRequest { return appendRequest(from, s) }

func appendRequest(from cluster.NodeID, load ...Step) *nodev1.AppendRequest {
	req := &nodev1.AppendRequest{From: string(from), Batches: make([]*nodev1.PartitionBatch, len(load))}
	for i, s := range load {
		p := s.Route.Partition
		req.Batches[i] = &nodev1.PartitionBatch{
			TopicId: uint64(p.Topic), Index: p.Index, Records: toWire(flatten(s.batch)),
		}
	}
	return req
}

func flatten(batch []*chunk) []store.Record {
	if len(batch) == 1 {
		return batch[0].records
	}
	out := make([]store.Record, 0, amountOf(batch...).records)
	for _, c := range batch {
		out = append(out, c.records...)
	}
	return out
}

// toWire and fromWire translate records between agents.
func toWire(in []store.Record) []*nodev1.AppendRecord {
	records, pointers := make([]nodev1.AppendRecord, len(in)), make([]*nodev1.AppendRecord, len(in))
	for i, r := range in {
		records[i].Key, records[i].Value, records[i].Time = r.Key, r.Value, r.Time
		pointers[i] = &records[i]
	}
	return pointers
}

func fromWire(in []*nodev1.AppendRecord) []store.Record {
	out := make([]store.Record, len(in))
	for i, r := range in {
		out[i] = store.Record{Time: r.GetTime(), Key: r.GetKey(), Value: r.GetValue()}
	}
	return out
}

// AnswerOf says why an AppendRequest failed; nil when the records are durable at the owner. Without an answer the
// outcome is unknown.
func AnswerOf(resp *nodev1.AppendResponse, err error) error { return answersOf(resp, 1, err)[0] }

// answersOf is AnswerOf for each batch of a request of n.
func answersOf(resp *nodev1.AppendResponse, n int, err error) []error {
	out := make([]error, n)
	if err == nil && len(resp.GetResults()) != n {
		err = cluster.Errorf(cluster.ReasonBug, "append: %d results for %d batches", len(resp.GetResults()), n)
	}
	for i := range out {
		if err != nil {
			out[i] = err
		} else if res := resp.GetResults()[i]; res.GetReason() != "" {
			e := cluster.Errorf(parseReason(res.GetReason()), "%s", res.GetMessage())
			e.Owner, e.Epoch = cluster.NodeID(res.GetOwner()), cluster.Epoch(res.GetEpoch())
			out[i] = e
		}
	}
	return out
}

// parseReason returns the reason with a wire name; an unknown one is a BUG to its reader.
func parseReason(name string) cluster.Reason {
	for _, r := range cluster.Reasons() {
		if r.String() == name {
			return r
		}
	}
	return cluster.ReasonBug
}
