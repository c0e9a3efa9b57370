package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"syscall"

	"github.com/naradctl/naradctl-plane/internal/faults"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/test/stores"
)

// phases are the points at which the destination waits while a victim is killed: the standby is streaming, the
// source is frozen, the standby is proven, and the flip is committed.
var phases = []string{faults.MoveConverged, faults.MoveFrozen, faults.MoveInstalled, faults.MoveFlipped}

// victim is a process that takes part in a warm move.
type victim struct {
	name string
	kill func(ctx context.Context, topic, from, to string) error
	// early marks a process that no longer runs once the source is frozen.
	early bool
}

func (d *services) victims() []victim {
	return []victim{
		{name: "the source agent", kill: func(ctx context.Context, _, from, _ string) error {
			return d.crash(ctx, from)
		}},
		{name: "the destination agent"},
		{name: "the source database", early: true, kill: func(ctx context.Context, topic, from, _ string) error {
			return d.crashDatabase(ctx, topic, from)
		}},
		{name: "the destination database", kill: func(ctx context.Context, topic, _, to string) error {
			return d.crashDatabase(ctx, topic, to)
		}},
		{name: "the leader", kill: func(ctx context.Context, _, _, _ string) error {
			return d.crash(ctx, must.Get(d.cluster.API.Leader(ctx)))
		}},
	}
}

func (d *services) crash(ctx context.Context, process string) error {
	p := d.cluster.Process(process)
	return errors.Join(p.Kill(), p.Start(), d.cluster.WaitReady(ctx, p))
}

// crashDatabase kills the server of a topic's first partition. Restarting it is the agent's job.
func (d *services) crashDatabase(ctx context.Context, topic, node string) error {
	id := must.Get(d.cluster.API.Assignments(ctx, topic))[0].GetPartition().GetTopicId()
	for dir, server := range must.Get(d.stores[node+"/"+topic].(*stores.Builtin).Servers()) {
		if filepath.Base(filepath.Dir(dir)) == fmt.Sprintf("%d-0", id) {
			return errors.Join(server.Signal(syscall.SIGKILL), server.Wait(ctx))
		}
	}
	return fmt.Errorf("%s runs no server for %s/0", node, topic)
}

// killInEachPhase returns a stage with one move of a database for each phase and victim.
func (d *services) killInEachPhase(topic string) func(context.Context) {
	return func(ctx context.Context) {
		must.Get(d.cluster.CLI(ctx, "topic", "update", topic, "--balance", "off"))
		proxy, router := d.startProxy(ctx, topic)
		defer proxy.Stop()
		for i, point := range phases {
			for _, v := range append(d.victims(), router) {
				if d.kills && (i == 0 || !v.early) {
					d.moveWithKill(ctx, topic, point, v)
					must.Do(proxy.AwaitServing(ctx))
				}
			}
		}
	}
}

func (d *services) moveWithKill(ctx context.Context, topic, point string, v victim) {
	from, to := must.Get(d.cluster.API.Assignments(ctx, topic))[0].GetOwner(), "agent-2"
	if from == to {
		to = "agent-3"
	}
	k := &kill{who: v.name, process: to, point: point, topic: topic}
	if v.kill != nil {
		k.instead = func() error { return v.kill(ctx, topic, from, to) }
	}
	d.plannedKills++
	d.arm(ctx, k)
	must.Get(d.cluster.API.StartMove(ctx, topic, 0, to))
	must.Do(harness.Poll(ctx, "the move survives the kill of "+v.name, func() error {
		d.restartVictims(ctx)
		owner := must.Get(d.cluster.API.Assignments(ctx, topic))[0].GetOwner()
		moves := must.Get(d.cluster.API.Moves(ctx, false)).GetMoves()
		return errors.Join(d.missed(), harness.Check(owner == to && len(moves) == 0, "owner %s, moves %v",
			owner, moves))
	}))
	must.Do(d.cluster.WaitReady(ctx, d.cluster.Process(to)))
	must.Do(d.cluster.API.AwaitOpen(ctx, topic))
	must.Do(d.clients[topic].More(ctx, 5))
}

// nothingLeftBehind requires exactly one server for each database, without a slot, a standby or a changed setting.
func (d *services) nothingLeftBehind(ctx context.Context) {
	must.Do(harness.Poll(ctx, "the moves have cleaned up", func() error {
		var errs []error
		running, partitions := 0, 0
		for _, store := range d.stores {
			if host, ok := store.(*stores.Builtin); ok {
				running += len(must.Get(host.Servers()))
			}
		}
		for topic, kind := range map[string]string{"redis": "redis", older: "redis", "postgresql": "postgresql"} {
			for index, a := range must.Get(d.cluster.API.Assignments(ctx, topic)) {
				host := d.stores[a.GetOwner()+"/"+kind].(*stores.Builtin)
				errs = append(errs, host.Leftovers(ctx, fmt.Sprintf("%s/%d", topic, index)))
				partitions++
			}
		}
		count := harness.Check(running == partitions, "%d servers run for %d partitions", running, partitions)
		return errors.Join(append(errs, count)...)
	}))
}
