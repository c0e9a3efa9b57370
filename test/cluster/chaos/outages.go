package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
)

// outageTime is added to the duration of the faults in this file and in service.go, so that they outlast
// statusDeadline.
const outageTime = statusDeadline + 7*time.Second

// fragile is the topic whose files get damaged. It is not in the ledger, because a repair loses records.
const fragile = "fragile"

// outage runs a long fault concurrently with the schedule. Faults that share a resource do not overlap.
func outage(resource string, fault func(*run, context.Context, Step) error) func(*run, Step) (string, func()) {
	return func(r *run, s Step) (string, func()) {
		release, ok := r.claim(resource)
		if !ok {
			return "", nil
		}
		s.For += outageTime
		r.outages.Go(func() {
			defer release()
			if err := fault(r, r.life, s); err != nil {
				r.sayf("%-10s skipped: %v", s.Kind, err)
				return
			}
			r.count(s)
			r.sayf("%-10s has ended", s.Kind)
		})
		return "", nil
	}
}

func (r *run) claim(resource string) (release func(), ok bool) {
	_, taken := r.claimed.LoadOrStore(resource, true)
	return func() { r.claimed.Delete(resource) }, !taken
}

// hold announces a fault and waits for its duration.
func (r *run) hold(ctx context.Context, s Step, what string) {
	r.sayf("%-10s %s", s.Kind, s.during(what))
	defer r.markFaulty(what)()
	backoff.Sleep(ctx, s.For)
}

// hangDisk blocks every sync of one daemon. Half of the steps aim at the leader.
func (r *run) hangDisk(ctx context.Context, s Step) error {
	d := r.pick(s.Target, hasDisk)
	if s.Choice%2 == 0 {
		now, _ := r.sample(ctx) // without a leader, the step keeps its random target
		d = cmp.Or(r.pick(0, func(d *daemon) bool { return d.Name == now.status.GetLeader() }), d)
	}
	if d == nil {
		return errors.New("no daemon is running")
	}
	r.mu.Lock()
	hangs := d.held == 0 // a kill that is in progress would wait for the sync
	d.disk.Hang(hangs)
	r.mu.Unlock()
	if !hangs {
		return errors.New("the daemon is being killed")
	}
	defer d.disk.Hang(false)
	r.hold(ctx, s, "of "+d.Name)
	return nil
}

// ownerOf returns the owner of a topic's only partition.
func (r *run) ownerOf(ctx context.Context, topic string) (*daemon, *planev1.Assignment, error) {
	res, err := call(ctx, r, harness.Clients.DescribeTopic, &planev1.DescribeTopicRequest{Name: topic})
	if err != nil {
		return nil, nil, err
	}
	a := res.GetAssignments()[0]
	d := r.pick(0, func(d *daemon) bool { return d.Name == a.GetOwner() })
	return d, a, harness.Check(d != nil, "its owner %s is down", a.GetOwner())
}

// fillFragile writes enough to seal several segments.
func (r *run) fillFragile(ctx context.Context) {
	load := r.cluster.NewLoad(harness.NewLedger(), r.cluster.AgentAddresses())
	load.Produce(ctx, harness.Producer{Topic: fragile, Batch: 50, Size: 1000, Records: 1000})
	load.WaitProducers()
}

// damage flips a bit in an old segment under a running agent, lets a consumer run into it, and later repairs it with
// the command that an operator would use.
func (r *run) damage(ctx context.Context, s Step) error {
	d, a, err := r.ownerOf(ctx, fragile)
	if err != nil {
		return err
	}
	segments, _ := filepath.Glob(filepath.Join(d.Partition(a.GetPartition().GetTopicId(), 0), "*.log"))
	if len(segments) < 2 || a.GetTarget() != "" {
		return errors.New("the partition is moving or has no sealed segment")
	}
	const partition = fragile + "/0"
	defer r.markFaulty(partition)()
	if err := flipBit(segments[s.Choice%(len(segments)-1)], s.Amount); err != nil {
		return err
	}
	replay, cancel := context.WithTimeout(ctx, requestTimeout)
	for range 3 {
		_, _ = r.cluster.Data(d.Address).Consume(replay, // it is meant to fail
			&nodev1.ConsumeRequest{
				Topic: fragile, Group: fmt.Sprint("replay-", s.Choice), MaxRecords: 10000, MaxBytes: 4 << 20,
			})
	}
	cancel()
	r.hold(ctx, s, "of "+partition)
	r.poll(ctx, partition+" is repaired", r.repair)
	return nil
}

func (r *run) repair(ctx context.Context) error {
	_, err := r.cluster.CLI(ctx, "cluster", "partition", "repair", fragile+"/0", "--accept-loss", "--yes")
	return err
}

// flipBit changes one bit at a fraction of a file's length.
func flipBit(path string, fraction float64) error {
	data, err := os.ReadFile(path)
	if err != nil || len(data) == 0 {
		return cmp.Or(err, errors.New("the segment is empty"))
	}
	f, err := os.OpenFile(path, os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	at := int64(fraction * float64(len(data)))
	_, err = f.WriteAt([]byte{data[at] ^ 1}, at)
	return err
}
