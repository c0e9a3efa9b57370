package main

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"
)

// kind is a type of fault or operator action.
type kind struct {
	name string
	// weight is its relative frequency.
	weight int
	// can reports whether a run supports it; nil means always.
	can func(Options) bool
	// act starts a step. It returns a description and a function that ends the fault, or nil. A step with a description
	// counts as injected. Without one, act did nothing, or calls run.count itself once the outcome is known.
	act func(*run, Step) (what string, undo func())
}

// kinds lists every kind. Reordering it changes the schedule of each seed.
var kinds = []kind{
	{"kill", 14, nil, daemonFault((*run).killOne)}, // SIGKILL and a delayed restart
	{"kill-all", 1, nil, (*run).killAll},           // all controllers, or all agents, at once
	{"pause", 5, nil, daemonFault((*run).pause)},   // SIGSTOP, then SIGCONT
	// like pause, but the monotonic clock stops too
	{"suspend", 4, nil, daemonFault((*run).suspend)},
	{"point", 8, nil, daemonFault((*run).point)},            // dies at a named fault point
	{"split", 6, nil, (*run).split},                         // one host can't send to another
	{"isolate", 5, nil, linkFault(true, true, cut)},         // a host and all others can't reach each other
	{"deaf", 3, nil, linkFault(true, false, cut)},           // inbound traffic is dropped
	{"mute", 3, nil, linkFault(false, true, cut)},           // outbound traffic is dropped
	{"loss", 5, nil, linkFault(true, true, loss)},           // packets are lost and duplicated
	{"delay", 5, nil, linkFault(true, true, delay)},         // packets are delayed and reordered
	{"throttle", 4, nil, daemonFault((*run).throttle)},      // a host's link is slow
	{"disk-full", 3, hasDisks, diskFault(true, full)},       // no space is left
	{"disk-slow", 5, hasDisks, diskFault(false, slow)},      // syncs are slow
	{"sync-fails", 3, hasDisks, diskFault(true, syncFails)}, // syncs end with an error
	// unsynced writes are lost, possibly after failed syncs
	{"power-cut", 5, hasDisks, (*run).powerCut},
	{"clock", 4, hasClock, daemonFault((*run).clock)}, // the wall clock jumps
	// an agent's directory is replaced by an earlier copy of it
	{"set-back", 3, oneVersion, operator((*run).rollBack)},
	{"moves", 14, nil, operator((*run).moves)},                // manual moves
	{"cancel", 5, nil, operator((*run).cancel)},               // moves in flight are cancelled
	{"drain", 3, nil, operator((*run).drain)},                 // a node is decommissioned, and another one added
	{"undrain", 3, nil, operator((*run).undrain)},             // a decommission is started and cancelled
	{"settings", 5, nil, operator((*run).settings)},           // settings are changed
	{"topics", 3, nil, operator((*run).topics)},               // a topic is made, written to and deleted
	{"transfer", 3, nil, operator((*run).transfer)},           // leadership is moved
	{"replace", 2, usesRaft, operator((*run).replace)},        // a controller is added and another one removed
	{"version", 12, twoVersions, daemonFault((*run).version)}, // a daemon restarts with the other version
	{"renumber", 5, nil, daemonFault((*run).renumber)},        // a daemon restarts at another address

	// These outlast the status deadline.
	{"disk-hang", 3, canHangDisks, outage("disk", (*run).hangDisk)},
	{"damage", 3, hasOutages, outage(fragile, (*run).damage)},
	{"store-fail", 2, hasOutages, outage(service, breakCommand("fail"))},
	{"store-hang", 2, hasOutages, outage(service, breakCommand("hang"))},
	{"service-hang", 1, hasOutages, outage(service, (*run).hangService)},
}

func hasDisks(o Options) bool     { return o.Disks }
func hasOutages(o Options) bool   { return o.Outages }
func canHangDisks(o Options) bool { return o.Outages && o.Disks }
func usesRaft(o Options) bool     { return o.Etcd == "" }
func hasClock(o Options) bool     { return o.Clock }
func oneVersion(o Options) bool   { return o.Released == "" } // version 0.1 does not detect a rollback
func twoVersions(o Options) bool  { return o.Released != "" }

func (k *kind) String() string { return k.name }

// Step is one fault. The run reduces Target, Other and Choice modulo the number of options at that moment.
type Step struct {
	At, For               time.Duration
	Kind                  *kind
	Target, Other, Choice int
	// Amount is the severity, from 0 to 1.
	Amount float64
}

func (s Step) String() string {
	return fmt.Sprintf("%8.1fs %-10s for %4.1fs target=%d other=%d choice=%d amount=%.2f",
		s.At.Seconds(), s.Kind, s.For.Seconds(), s.Target, s.Other, s.Choice, s.Amount)
}

// Plan returns a schedule of the possible kinds, ordered by start time. Every step ends within d.
func Plan(seed uint64, d time.Duration, possible []*kind) []Step {
	rng := rand.New(rand.NewPCG(seed, 0x6368616f73))
	var each []*kind // each kind, repeated by its weight
	for _, k := range possible {
		each = append(each, slices.Repeat([]*kind{k}, k.weight)...)
	}
	var steps []Step
	for at := time.Second; at < d && len(each) > 0; at += time.Duration(200+rng.IntN(2600)) * time.Millisecond {
		s := Step{At: at, Target: rng.IntN(1 << 20), Other: rng.IntN(1 << 20), Choice: rng.IntN(1 << 20),
			Amount: rng.Float64()}
		// Most faults are short. Some last longer than it takes to declare a node dead and to promote its copies.
		s.For = time.Duration(200+rng.IntN(3800)) * time.Millisecond
		if rng.IntN(5) == 0 {
			s.For += time.Duration(rng.IntN(12000)) * time.Millisecond
		}
		s.For = min(s.For, d-at)
		s.Kind = each[rng.IntN(len(each))]
		steps = append(steps, s)
	}
	return steps
}

// possible returns the supported kinds, restricted to o.Only if that is set.
func possible(o Options) (out []*kind, err error) {
	unknown, all := slices.Clone(o.Only), []*kind(nil)
	for i := range kinds {
		k := &kinds[i]
		all = append(all, k)
		unknown = slices.DeleteFunc(unknown, func(name string) bool { return name == k.name })
		if (k.can == nil || k.can(o)) && (len(o.Only) == 0 || slices.Contains(o.Only, k.name)) {
			out = append(out, k)
		}
	}
	if len(unknown) > 0 {
		return nil, fmt.Errorf("%q are no kinds of faults; there are %v", unknown, all)
	}
	return out, nil
}
