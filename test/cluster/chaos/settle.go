package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/mounts"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// settleTimeout is the timeout of each final check.
const settleTimeout = 180 * time.Second

// settle ends the load and waits for convergence: every node is alive or removed, every partition has one open copy,
// shares are even, all records are delivered, and the controllers' states are equal.
func (r *run) settle(ctx context.Context, stopProber func()) {
	r.Network.Heal()
	r.mu.Lock()
	for _, d := range r.mu.disks {
		d.Set(mounts.Faults{})
	}
	r.mu.Unlock()
	r.sayf("faults have ended")
	if r.etcd != nil {
		if err := must.Catch(func() { r.restoreEtcd(ctx) }); err != nil {
			r.violate("after restoring etcd: %v", err)
			return
		}
	}
	if len(r.Only) == 0 || slices.Contains(r.Only, "point") { // other runs need no binary with fault points
		r.poll(ctx, "no fault point is armed", r.disarm)
	}
	r.poll(ctx, "the settings are as usual", func(ctx context.Context) error {
		settings := defaultSettings()
		settings.MoveCooldown = durationpb.New(time.Second) // the default can delay balancing by two minutes
		return r.cluster.API.UpdateSettings(ctx, settings)
	})
	r.poll(ctx, "no node is in maintenance", func(ctx context.Context) error {
		members, err := r.cluster.API.Members(ctx)
		for id, m := range members {
			if m.GetNode().GetMaintenance() {
				err = errors.Join(err, r.maintain(ctx, id, false))
			}
		}
		return err
	})
	r.poll(ctx, "nodes and partitions are at rest", r.atRest)
	r.sayf("nodes and partitions are at rest")
	r.poll(ctx, "all partitions are healthy", r.healthy)
	stopProber()
	r.load.StopProducers()
	r.poll(ctx, "acknowledged records are delivered", r.load.Drain)
	r.poll(ctx, "ingress queues are empty", r.cluster.API.QueuesEmpty)
	if err := r.load.FindLost(ctx, r.cluster.API); err != nil && ctx.Err() == nil {
		r.violate("%v", err)
	}
	if r.Released == "" && ctx.Err() == nil {
		limit, cancel := context.WithTimeout(ctx, settleTimeout)
		t, err := r.load.AuditCopy(limit, "orders", copyOfOrders)
		cancel()
		if r.sayf("the copy has %d of %d records, %d of them twice",
			t.Delivered, t.Acknowledged, t.Duplicates); err != nil {
			r.violate("%v", err)
		}
	}
	r.poll(ctx, "nodes and partitions are at rest", r.atRest)
	r.poll(ctx, "one copy of each partition is on disk", r.oneCopy)
	r.poll(ctx, "all controllers have one state", r.oneState)
	r.sayf("settled")
}

// disarm removes the fault points that remain because a daemon was unreachable when its step ended.
func (r *run) disarm(ctx context.Context) (err error) {
	r.stopRemoved(ctx)
	for _, d := range r.daemons(nil) {
		err = errors.Join(err, harness.DisarmFaults(ctx, d.Process))
	}
	return err
}

// poll waits for a condition and records a violation on timeout.
func (r *run) poll(ctx context.Context, what string, fn func(context.Context) error) {
	ctx, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()
	var last error
	err := harness.Poll(ctx, what, func() error {
		attempt, cancel := context.WithTimeout(ctx, 10*time.Second)
		defer cancel()
		// An attempt that the timeout interrupts says nothing about the cause.
		if err := fn(attempt); err == nil || last == nil || ctx.Err() == nil {
			last = err
		}
		return last
	})
	if err != nil && !errors.Is(ctx.Err(), context.Canceled) {
		r.violate("not within %s: %v", settleTimeout, err)
	}
}

// discardable matches the reasons for which faults make a node keep data until an operator decides.
var discardable = regexp.MustCompile(`log was rolled back|topic scratch\S* was deleted.*out of contact`)

// keptAfterFault reports whether an injected fault explains why a move's copy is kept. Either the service could start
// on neither node, or the source's disk was rolled back. In both cases the source cannot confirm that it has the data.
// A source also keeps its original if a cancellation has interrupted the start, and the changed files were moved back.
func (r *run) keptAfterFault(partition, reason string) bool {
	if partition == servicePartition && strings.Contains(reason, "was rolled back, and the service did not start on") {
		return r.startBroken.Load()
	}
	_, rolledBack := r.rolledBack.Load(partition)
	movedBack := partition == servicePartition && r.startInterrupted.Load()
	return (rolledBack || movedBack) && strings.Contains(reason, "the owner's copy did not come from this one")
}

// discardKept deletes the copies that are kept because of an injected fault, and the offline writes to deleted
// scratch topics. The ledger still has to find every record that a rollback did not take.
func (r *run) discardKept(ctx context.Context) {
	// Errors are ignored, because atRest calls this function again.
	list, _ := call(ctx, r, harness.Clients.ListCopies, &planev1.ListCopiesRequest{})
	for _, c := range list.GetCopies() {
		p, reason := c.GetPartition(), c.GetReason()
		name := cluster.FormatPartition(p.GetTopic(), p.GetIndex())
		if c.GetKept() && (discardable.MatchString(reason) || r.keptAfterFault(name, reason)) {
			_, _ = call(ctx, r, harness.Clients.RemoveCopy, &planev1.RemoveCopyRequest{
				NodeId: c.GetNodeId(), Topic: p.GetTopic(), Index: p.GetIndex(), Identity: c.GetIdentity(),
			})
		}
	}
}

func (r *run) atRest(ctx context.Context) error {
	r.discardKept(ctx)
	members, err := r.cluster.API.Members(ctx)
	if err != nil {
		return err
	}
	if r.Outages {
		r.retryService(ctx)
		// Each store is balanced separately.
		_, a, err := r.ownerOf(ctx, service)
		if err != nil {
			return err
		}
		if m := members[a.GetOwner()]; m.GetOwned() > 0 {
			m.Owned--
		}
	}
	var want []string
	for _, d := range r.daemons(isAgent) {
		want = append(want, d.Name)
	}
	if got := slices.Sorted(maps.Keys(members)); !slices.Equal(got, slices.Sorted(slices.Values(want))) {
		return fmt.Errorf("members are %v, agents that run are %v; %s", got, want, blockers(members))
	}
	total, least, most := uint32(0), ^uint32(0), uint32(0)
	for id, m := range members {
		switch {
		case m.GetNode().GetStatus() != planev1.NodeStatus_NODE_STATUS_ALIVE || m.GetNode().GetDraining():
			return fmt.Errorf("%s is %v, draining: %t; %s", id, m.GetNode().GetStatus(), m.GetNode().GetDraining(),
				blockers(members))
		case m.GetQuarantined() > 0 || m.GetUnopened() > 0:
			return fmt.Errorf("%s holds %d quarantined copies, %d copies that are not opened elsewhere",
				id, m.GetQuarantined(), m.GetUnopened())
		}
		total, least, most = total+m.GetOwned(), min(least, m.GetOwned()), max(most, m.GetOwned())
	}
	moves, err := r.cluster.API.Moves(ctx, false)
	if err != nil {
		return err
	}
	if len(moves.GetMoves()) > 0 {
		return fmt.Errorf("%d moves, the first one %v", len(moves.GetMoves()), moves.GetMoves()[0])
	}
	for _, topic := range r.permanentTopics() {
		as, err := r.cluster.API.Assignments(ctx, topic)
		if err != nil {
			return err
		}
		for _, a := range as {
			if !a.GetOpened() || a.GetTarget() != "" || members[a.GetOwner()] == nil {
				return fmt.Errorf("%s is not open: %v", topic, a)
			}
		}
	}
	return harness.Check(most <= least+1, "shares are uneven: from %d to %d of %d", least, most, total)
}

func blockers(members map[string]*planev1.Member) string {
	var out []string
	for id, m := range members {
		if len(m.GetBlockers()) > 0 {
			out = append(out, id+": "+strings.Join(m.GetBlockers(), ", "))
		}
	}
	return strings.Join(out, "; ")
}

// oneCopy checks on the agents' disks that only the owner has a copy of each partition.
func (r *run) oneCopy(ctx context.Context) error {
	for _, topic := range r.permanentTopics() {
		as, err := r.cluster.API.Assignments(ctx, topic)
		if err != nil {
			return err
		}
		for _, a := range as {
			p := a.GetPartition()
			var at []string
			for _, d := range r.daemons(isAgent) {
				if _, err := os.Stat(d.Partition(p.GetTopicId(), p.GetIndex())); err == nil {
					at = append(at, d.Name)
				}
			}
			if len(at) > 1 || (len(at) == 1 && at[0] != a.GetOwner()) {
				return fmt.Errorf("%s/%d of %s is on the disks of %v", topic, p.GetIndex(), a.GetOwner(), at)
			}
		}
	}
	return nil
}

// oneState compares the controllers at one revision.
func (r *run) oneState(ctx context.Context) error {
	r.stopRemoved(ctx)
	var all []*harness.Process
	for _, d := range r.daemons(isController) {
		all = append(all, d.Process)
	}
	_, _, err := harness.OneState(ctx, all)
	return err
}

// usage is the resource usage of an idle daemon.
type usage struct{ goroutines, files int }

func (u usage) String() string { return fmt.Sprintf("%d goroutines, %d files", u.goroutines, u.files) }

// exceeds reports whether u exceeds a fresh daemon's usage by more than pooled connections and open tables explain.
func (u usage) exceeds(fresh usage) bool {
	return u.goroutines > fresh.goroutines*2+100 || u.files > fresh.files*2+100
}

// leaks compares each idle daemon's usage at the end of the run with its usage after a restart.
func (r *run) leaks(ctx context.Context) {
	for _, d := range r.daemons(nil) {
		old, err := r.idleUsage(ctx, d)
		if err == nil {
			err = d.Stop(20 * time.Second)
		}
		if err == nil {
			err = d.Start()
		}
		if err == nil {
			err = r.cluster.WaitReady(ctx, d.Process)
		}
		if err != nil {
			r.violate("leaks of %s: %v", d.Name, err)
			continue
		}
		fresh, err := r.idleUsage(ctx, d)
		if err != nil {
			r.violate("leaks of %s: %v", d.Name, err)
			continue
		}
		r.sayf("%s held %s; just started it holds %s", d.Name, old, fresh)
		if old.exceeds(fresh) {
			r.violate("%s leaks: it held %s, and just started it holds %s", d.Name, old, fresh)
		}
	}
}

// idleUsage returns the lowest of several samples, to ignore short-lived goroutines and files.
func (r *run) idleUsage(ctx context.Context, d *daemon) (usage, error) {
	ctx, cancel := context.WithTimeout(ctx, settleTimeout)
	defer cancel()
	var least usage
	for i := range 20 {
		var u usage
		err := harness.Poll(ctx, "its usage is measured", func() (err error) {
			u, err = r.measure(d.Process)
			return err
		})
		if err != nil {
			return least, err
		}
		if i == 0 {
			least = u
		}
		least = usage{goroutines: min(least.goroutines, u.goroutines), files: min(least.files, u.files)}
		backoff.Sleep(ctx, 50*time.Millisecond)
	}
	return least, ctx.Err()
}

func (r *run) measure(p *harness.Process) (u usage, err error) {
	files, err := os.ReadDir(filepath.Join("/proc", strconv.Itoa(p.PID()), "fd"))
	if err != nil {
		return u, err
	}
	u.files = len(files)
	resp, err := r.cluster.Get(context.Background(), p.Address, "/metrics")
	if err != nil {
		return u, err
	}
	defer resp.Body.Close()
	for lines := bufio.NewScanner(resp.Body); lines.Scan(); {
		if n, ok := strings.CutPrefix(lines.Text(), "go_goroutines "); ok {
			u.goroutines, err = strconv.Atoi(n)
			return u, err
		}
	}
	return u, fmt.Errorf("%s has no metric go_goroutines", p.Name)
}
