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

// Delivery is the state machine that drains one partition's ingress queue. It never sends or waits: Next returns the
// next step, and Ended takes the result of an append. The dispatcher's workers and the simulation drive it. Each
// partition has at most one Delivery, which is not safe for concurrent use.
type Delivery struct {
	d     *dispatcher
	p     cluster.PartitionID
	a     retryState
	batch []*chunk
	// failures counts consecutive errors of the local database.
	failures int
	// pause is the earliest time for the next step.
	pause time.Time
}

// StepKind is the type of a Step.
type StepKind uint8

// The values of StepKind.
const (
	// StepAppend means: send AppendRequest to Route's owner, then call Ended.
	StepAppend StepKind = iota + 1
	// StepWait means: wait until the routes change or Until passes.
	StepWait
	// StepPause means: wait until Until.
	StepPause
	// StepIdle means that the queue is empty and this Delivery is finished. The next record triggers a new one.
	StepIdle
)

// Step is the next action of a Delivery.
type Step struct {
	Kind  StepKind
	Route Route
	Until time.Time
	batch []*chunk
	// reroute is set if Route is not the records' own partition.
	reroute bool
}

// Drive registers wake for callers that drive deliveries themselves instead of calling Run. wake is called for each
// partition whose queue is or becomes non-empty, and must not block.
func (s *Service) Drive(wake func(cluster.PartitionID)) { s.in.attach(wake) }

// Delivery starts the delivery for a partition that was passed to wake.
func (s *Service) Delivery(p cluster.PartitionID) *Delivery {
	return &Delivery{d: s.dispatcher, p: p}
}

// Next returns the next step. The Delivery must not be used after StepIdle.
func (v *Delivery) Next() Step {
	for {
		now := v.d.s.deps.Now()
		if v.pause.After(now) {
			return Step{Kind: StepPause, Until: v.pause}
		}
		if v.batch == nil {
			batch, err := v.d.s.in.take(v.p, uint64(cmp.Or(v.d.s.cfg.BatchBytes, batchBytes)))
			if err != nil {
				v.backOffAfterError(err)
				continue
			}
			if len(batch) == 0 {
				v.d.setStuck(v.p, false)
				return Step{Kind: StepIdle}
			}
			v.batch = cutAtOverdue(batch)
		}
		switch v.batch[0].overdue.outcome() {
		case appendPending:
			v.d.setStuck(v.p, true)
			v.d.s.in.shedWhenTight(v.p)
			return Step{Kind: StepPause, Until: now.Add(overduePoll)}
		case appendAcknowledged:
			v.d.s.Stats.Delivered.Add(amountOf(v.batch...).records)
			v.done()
			continue
		}
		s := v.d.situationOf(v.p, v.a)
		s.keyed = slices.ContainsFunc(v.batch, (*chunk).keyed)
		var next decision
		next, v.a = decide(v.a, s, v.d.s.cfg.RerouteAfter)
		switch next.action {
		case actDiscard:
			n := amountOf(v.batch...).records
			v.d.s.Stats.Discarded.Add(n)
			v.d.s.log.Warn("records of a deleted topic are dropped", zap.Stringer("partition", v.p),
				zap.Uint64("records", n), zap.Stringer("evidence", v.d.s.router.mayDrop(v.p)))
			v.done()
		case actSend:
			return Step{Kind: StepAppend, Route: s.route, batch: v.batch}
		case actReroute:
			v.d.setStuck(v.p, true)
			if route, ok := v.rerouteTarget(); ok {
				return Step{Kind: StepAppend, Route: route, batch: v.batch, reroute: true}
			}
		default:
			v.d.setStuck(v.p, true)
			v.d.s.in.shedWhenTight(v.p)
			return Step{Kind: StepWait, Until: next.until}
		}
	}
}

// rerouteTarget picks another partition for the batch.
func (v *Delivery) rerouteTarget() (Route, bool) {
	route, ok := v.d.pickTarget(v.p)
	if !ok {
		return Route{}, false
	}
	if now := v.d.s.deps.Now(); !v.d.s.peers.to(route).blockedUntil(now).IsZero() {
		v.a = v.a.afterReroute(errPeerDown, now)
		return Route{}, false
	}
	return route, true
}

// Ended takes the result of an append that started at sent. The batch is removed from the queue only if it was
// acknowledged in time (I2, I10).
func (v *Delivery) Ended(s Step, err error, sent time.Time) {
	now := v.d.s.deps.Now()
	judged := rejectLateAck(err, sent, v.d.leaseNow(), v.d.s.deps.LeaseTTL())
	if err == nil && judged != nil {
		v.d.s.Stats.Late.Add(1)
	}
	v.d.outages.note(s.Route.Owner, judged, now)
	if s.reroute {
		v.a = v.a.afterReroute(judged, now)
	} else {
		v.a = v.a.after(judged, s.Route, now)
		if judged != nil {
			v.a = v.a.afterSlowFailure(v.d.leaseNow().Sub(sent), v.d.outages.of(s.Route.Owner, now), now)
		}
		v.d.setStuck(v.p, judged != nil)
	}
	if judged != nil {
		v.d.noteFailure(s.Route, judged)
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

// done removes the batch from the queue. If that fails, the batch is delivered again.
func (v *Delivery) done() bool {
	batch := v.batch
	v.batch = nil
	if err := v.d.s.in.done(v.p, batch); err != nil {
		v.backOffAfterError(err)
		return false
	}
	v.failures = 0
	return true
}

// backOffAfterError backs off after an error of the local database. The records stay queued.
func (v *Delivery) backOffAfterError(err error) {
	v.failures++
	v.d.s.log.Error("the ingress queue failed; delivery is delayed", zap.Stringer("partition", v.p), zap.Error(err))
	v.pause = v.d.s.deps.Now().Add(backoff(v.failures))
}

// AppendRequest returns the request for a StepAppend.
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

// toWire converts records to their RPC form.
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

// AnswerOf returns the result of an AppendRequest: nil if the records are durable at the owner. If the call itself
// failed, the outcome is unknown.
func AnswerOf(resp *nodev1.AppendResponse, err error) error { return answersOf(resp, 1, err)[0] }

// answersOf is AnswerOf for a request with n batches.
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

// parseReason returns the reason with the given wire name, or ReasonBug if it is unknown.
func parseReason(name string) cluster.Reason {
	for _, r := range cluster.Reasons() {
		if r.String() == name {
			return r
		}
	}
	return cluster.ReasonBug
}
