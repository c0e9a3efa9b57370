package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
)

const (
	// requestTimeout is the timeout of an operator's request.
	requestTimeout = 10 * time.Second
	// joinTimeout is how long a new daemon may take to join.
	joinTimeout = 60 * time.Second
	minAgents   = 3
	maxAgents   = 5
)

// operator queues an action for the goroutine that runs operator actions one at a time, or drops it if the queue is
// full. The action returns its outcome for the log, which may be empty, and whether it took effect.
func operator(action func(*run, context.Context, Step) (string, bool)) func(*run, Step) (string, func()) {
	return func(r *run, s Step) (string, func()) {
		select {
		case r.operators <- func(ctx context.Context) {
			said, done := action(r, ctx, s)
			if done {
				r.count(s)
			}
			if said != "" {
				r.sayf("%-10s %s", s.Kind, said)
			}
		}:
			r.sayf("%-10s asked for", s.Kind)
		default:
		}
		return "", nil
	}
}

// call calls the controllers with requestTimeout.
func call[Q, R any](
	ctx context.Context, r *run, method func(harness.Clients, context.Context, *Q) (*R, error), req *Q,
) (*R, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	return harness.Call(ctx, r.cluster.API, method, req)
}

// describeOutcome formats an action and its error for the log.
func describeOutcome(what string, err error) string {
	if err != nil {
		return fmt.Sprintf("%s: %v", what, err)
	}
	return what
}

// moves starts up to four moves.
func (r *run) moves(ctx context.Context, s Step) (string, bool) {
	agents := r.daemons(isStaying)
	if len(agents) == 0 {
		return "", false
	}
	done := 0
	for i := range 1 + s.Choice%4 {
		topic, index := "orders", uint32((s.Target+i)%orders)
		if (s.Target+i)%7 == 0 {
			topic, index = "single", 0
		}
		_, err := call(ctx, r, harness.Clients.StartMove, &planev1.StartMoveRequest{
			Topic: topic, Index: index, To: agents[(s.Other+i)%len(agents)].Name,
		})
		if err == nil {
			done++
		}
	}
	return fmt.Sprintf("%d of %d were taken", done, 1+s.Choice%4), done > 0
}

// cancel cancels the moves in flight. If there is none, it starts one first.
func (r *run) cancel(ctx context.Context, s Step) (string, bool) {
	list, err := call(ctx, r, harness.Clients.ListMoves, &planev1.ListMovesRequest{})
	if err != nil {
		return describeOutcome("list moves", err), false
	}
	var moving []*planev1.Assignment
	for _, m := range list.GetMoves() {
		moving = append(moving, m.GetAssignment())
	}
	if to := r.pick(s.Other, isStaying); len(moving) == 0 && to != nil {
		started, err := call(ctx, r, harness.Clients.StartMove,
			&planev1.StartMoveRequest{Topic: "orders", Index: uint32(s.Target % orders), To: to.Name})
		if err != nil {
			return describeOutcome("start a move", err), false
		}
		moving = append(moving, started.GetAssignment())
	}
	done := 0
	for _, a := range moving {
		res, _ := call(ctx, r, harness.Clients.CancelMove, &planev1.CancelMoveRequest{ // a failure is not counted
			Topic: a.GetPartition().GetTopic(), Index: a.GetPartition().GetIndex(), MoveId: a.GetMoveId(),
		})
		if res.GetCancelled() {
			done++
		}
		if res.GetReturning() {
			r.startInterrupted.Store(true)
		}
	}
	return fmt.Sprintf("%d of %d moves", done, len(moving)), done > 0
}

func (r *run) decommission(ctx context.Context, id string) error {
	_, err := call(ctx, r, harness.Clients.Decommission, &planev1.DecommissionRequest{Id: id, Reason: "chaos"})
	return err
}

// drain adds an agent and decommissions another one.
func (r *run) drain(ctx context.Context, s Step) (string, bool) {
	staying := r.daemons(isStaying)
	text := ""
	if len(r.daemons(isAgent)) < maxAgents {
		name := r.name("agent")
		wait, cancel := context.WithTimeout(ctx, joinTimeout)
		p, err := r.addAgent(wait, name)
		cancel()
		if p != nil {
			r.admit(p, true)
		}
		text = describeOutcome(name+" came; ", err)
		r.updateAddresses()
	}
	if len(staying) < minAgents {
		return text + "nobody can go", false
	}
	gone := staying[s.Target%len(staying)]
	// The drain may start even if the reply is lost, and the agent then exits.
	r.setLeaving(gone, true)
	err := r.decommission(ctx, gone.Name)
	return text + describeOutcome(gone.Name+" is to go", err), err == nil
}

// undrain starts a decommission and cancels it.
func (r *run) undrain(ctx context.Context, s Step) (string, bool) {
	staying := r.daemons(isStaying)
	if len(staying) < minAgents {
		return "", false
	}
	d := staying[s.Target%len(staying)]
	r.setLeaving(d, true)
	refusal := r.decommission(ctx, d.Name)
	text := describeOutcome(d.Name+" is to go", refusal)
	backoff.Sleep(ctx, time.Duration(s.Amount*float64(2*time.Second)))
	_, err := call(ctx, r, harness.Clients.CancelDecommission, &planev1.CancelDecommissionRequest{Id: d.Name})
	if err != nil {
		// the drain may continue, so expect the agent to exit
		return text + "; " + describeOutcome("and may not stay", err), false
	}
	r.setLeaving(d, false)
	return text + "; and stays", refusal == nil
}

// settings changes cluster settings at random.
func (r *run) settings(ctx context.Context, s Step) (string, bool) {
	set := defaultSettings()
	switch s.Choice % 6 {
	case 0:
		set.HandoffTtl = durationpb.New(500*time.Millisecond + time.Duration(s.Amount*float64(4*time.Second)))
	case 1:
		n := uint32(1 + s.Other%16)
		set.MaxInFlightMoves, set.MaxMovesPerNode = &n, &n
	case 2:
		rate := uint64(256<<10 + s.Amount*float64(2<<20))
		set.CopyRatePerNode = &rate
	case 3:
		set.LagBytes, set.FreezeBudget = new(uint64(1024)), durationpb.New(time.Millisecond)
	case 4:
		set.RebalancePaused = new(true)
	default:
		set.ReclaimAfter = durationpb.New(0)
	}
	_, err := call(ctx, r, harness.Clients.UpdateSettings, &planev1.UpdateSettingsRequest{Settings: set})
	return describeOutcome(fmt.Sprintf("kind %d", s.Choice%6), err), err == nil
}

// topics creates a topic, writes to it and deletes it. Its records are not in the run's ledger.
func (r *run) topics(ctx context.Context, s Step) (string, bool) {
	name := r.name("scratch")
	_, err := call(ctx, r, harness.Clients.CreateTopic, &planev1.CreateTopicRequest{
		Name: name, Partitions: uint32(1 + s.Choice%6),
	})
	if err != nil {
		return describeOutcome("make "+name, err), false
	}
	written := harness.NewLedger()
	load := r.cluster.NewLoad(written, addressesOf(r.daemons(isAgent)))
	wait, cancel := context.WithTimeout(ctx, min(s.For, 3*time.Second))
	load.Produce(wait, harness.Producer{
		Topic: name, Batch: 20, Size: recordSize, Records: 400, Pause: 5 * time.Millisecond,
	})
	load.WaitProducers()
	cancel()
	_, err = call(ctx, r, harness.Clients.DeleteTopic, &planev1.DeleteTopicRequest{Name: name})
	text := fmt.Sprintf("%s made, %d records written, deleted", name, written.Tally().Acknowledged)
	return describeOutcome(text, err), err == nil
}

func (r *run) transfer(ctx context.Context, _ Step) (string, bool) {
	resp, err := call(ctx, r, harness.Clients.TransferLeadership, &planev1.TransferLeadershipRequest{})
	return describeOutcome("to "+resp.GetLeader(), err), err == nil
}

// stopRemoved stops removed controllers in a secured run, where they may lose access before they learn of it.
func (r *run) stopRemoved(ctx context.Context) {
	if !r.Secured {
		return
	}
	list, err := call(ctx, r, harness.Clients.ListControllers, &planev1.ListControllersRequest{})
	if err != nil {
		return // the next call tries again
	}
	members := map[string]bool{}
	for _, c := range list.GetControllers() {
		members[c.GetController().GetName()] = true
	}
	for _, d := range r.daemons(func(d *daemon) bool { return !d.agent && d.leaving && !members[d.Name] }) {
		r.kill(d)
		r.retire(d)
	}
}

// replace adds a controller, waits until it votes, and removes another one.
func (r *run) replace(ctx context.Context, s Step) (string, bool) {
	r.stopRemoved(ctx)
	defer r.stopRemoved(ctx)
	text := ""
	if len(r.daemons(isController)) <= controllers {
		name := r.name("ctl")
		p, err := r.cluster.AddController(name)
		if p == nil {
			return describeOutcome("add "+name, err), false
		}
		r.admit(p, false)
		r.updateAddresses()
		text = name + " came; "
	}
	wait, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	err := harness.Poll(wait, "the new controller votes", func() error {
		st, err := r.cluster.API.Status(wait)
		return errors.Join(err, harness.Check(st.GetVoters() > controllers && st.GetLearners() == 0,
			"%d voters, %d learners", st.GetVoters(), st.GetLearners()))
	})
	if err != nil {
		return text + describeOutcome("and waits", err), false
	}
	all := r.daemons(func(d *daemon) bool { return !d.agent && !d.leaving })
	if len(all) == 0 {
		return text + "the removal of every controller was already requested", false
	}
	gone := all[s.Target%len(all)]
	r.setLeaving(gone, true)
	_, err = call(ctx, r, harness.Clients.RemoveController, &planev1.RemoveControllerRequest{Name: gone.Name})
	return text + describeOutcome(gone.Name+" is to go", err), err == nil
}
