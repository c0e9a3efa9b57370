// Package history records and checks the histories that clients of a simulated or real cluster observe.
//
// Watches checks each change stream against the watch guarantees and against the other streams.
//
// Assignments checks operations on assignments for linearizability, with Porcupine. The model is a register of owner,
// target, move and an epoch that each change increments. Writes are compare-and-swap: setting a target requires the
// expected owner, target and epoch, and a cancel or flip requires the current move. An operation with an unknown
// outcome may take effect at any later time, or never. A refusal that returns the assignment counts as a read. Other
// refusals, and the preconditions of a flip (grants, nonces), are not checked.
//
// The caller supplies all times, which may be virtual.
package history

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/anishathalye/porcupine"
)

// Assignments has the history of each partition.
type Assignments struct {
	closed bool
	mu     sync.Mutex
	ops    map[string][]*Pending
}

// Pending is an invoked operation. Its outcome is unknown until Done, Refused or Drop is called.
type Pending struct {
	r       *Assignments
	op      porcupine.Operation
	dropped bool
}

// NewAssignments returns an empty recorder. Set closed if every change of owner, target or move is recorded. Otherwise
// unrecorded writers may interleave, and only epochs order the values.
func NewAssignments(closed bool) *Assignments {
	return &Assignments{closed: closed, ops: map[string][]*Pending{}}
}

// Call records the invocation of o on a partition. Only the order of times matters.
func (r *Assignments) Call(partition string, o Op, at time.Duration) *Pending {
	p := &Pending{
		r: r, op: porcupine.Operation{Input: o, Output: answer{unknown: true}, Call: int64(at), Return: math.MaxInt64},
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.ops[partition] = append(r.ops[partition], p)
	return p
}

// Done records that the operation succeeded, possibly as a duplicate, and returned seen.
func (p *Pending) Done(seen Value, at time.Duration) { p.end(answer{seen: seen}, at) }

// Refused records that the operation changed nothing and returned seen.
func (p *Pending) Refused(seen Value, at time.Duration) { p.end(answer{refused: true, seen: seen}, at) }

func (p *Pending) end(a answer, at time.Duration) {
	p.r.mu.Lock()
	defer p.r.mu.Unlock()
	p.op.Output, p.op.Return = a, int64(at)
}

// Drop removes an operation that had no effect and returned no value.
func (p *Pending) Drop() {
	p.r.mu.Lock()
	defer p.r.mu.Unlock()
	p.dropped = true
}

// Len returns how many operations there are, and how many of them have an unknown outcome.
func (r *Assignments) Len() (all, unknown int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, ops := range r.ops {
		for _, p := range ops {
			if p.dropped {
				continue
			}
			all++
			if p.op.Output.(answer).unknown {
				unknown++
			}
		}
	}
	return all, unknown
}

// SearchLimit is a limit for Check that takes some seconds of CPU time to reach.
const SearchLimit = 20_000_000

// Check describes each partition whose history is not linearizable, and counts those that could not be decided within
// limit steps of the model. Unlike a timeout, that limit does not depend on the machine's load.
func (r *Assignments) Check(limit int) (faults []string, undecided int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	var names []string
	for q := range r.ops {
		names = append(names, q)
	}
	slices.Sort(names)
	m := model(r.closed)
	for _, q := range names {
		var all, known []porcupine.Operation
		for i, p := range r.ops[q] {
			if p.dropped {
				continue
			}
			p.op.ClientId = i
			if a := p.op.Output.(answer); !a.unknown {
				known = append(known, p.op)
				all = append(all, p.op)
			} else if p.op.Input.(Op).Kind != Read {
				all = append(all, p.op)
			}
		}
		// Operations with unknown outcomes rarely took effect, so try the cheaper history without them first.
		if search(m, known, limit) == porcupine.Ok {
			continue
		}
		switch search(m, all, limit) {
		case porcupine.Illegal:
			faults = append(faults, fmt.Sprintf("%s: %s", q, shortest(m, all, limit)))
		case porcupine.Unknown:
			undecided++
		case porcupine.Ok:
		}
	}
	return faults, undecided
}

// search checks a history within limit steps of the model.
func search(m porcupine.Model, ops []porcupine.Operation, limit int) porcupine.CheckResult {
	step, steps := m.Step, 0
	m.Step = func(state, input, output any) (bool, any) {
		if steps++; steps > limit {
			return false, state // rejecting every step ends the search
		}
		return step(state, input, output)
	}
	linearizable := porcupine.CheckOperations(m, ops)
	switch {
	case linearizable:
		return porcupine.Ok
	case steps > limit:
		return porcupine.Unknown
	}
	return porcupine.Illegal
}

// shortest describes the last operations of the shortest prefix that is not linearizable.
func shortest(m porcupine.Model, ops []porcupine.Operation, limit int) string {
	ends := make([]int64, 0, len(ops))
	for _, o := range ops {
		ends = append(ends, o.Return)
	}
	slices.Sort(ends)
	until := func(at int64) []porcupine.Operation {
		var some []porcupine.Operation
		for _, o := range ops {
			if o.Call > at {
				continue
			}
			if o.Return > at {
				if o.Input.(Op).Kind == Read {
					continue
				}
				o.Output, o.Return = answer{unknown: true}, math.MaxInt64
			}
			some = append(some, o)
		}
		return some
	}
	i, _ := slices.BinarySearchFunc(ends, true, func(at int64, _ bool) int {
		if search(m, until(at), limit/10) == porcupine.Illegal {
			return 0
		}
		return -1
	})
	if i == len(ends) {
		return "not linearizable"
	}
	part := until(ends[i])
	slices.SortStableFunc(part, func(a, b porcupine.Operation) int {
		if a.Return != b.Return {
			return int(min(max(a.Return-b.Return, -1), 1))
		}
		return int(min(max(a.Call-b.Call, -1), 1))
	})
	done := slices.IndexFunc(part, func(o porcupine.Operation) bool { return o.Return == math.MaxInt64 })
	if done < 0 {
		done = len(part)
	}
	var out []string
	for _, o := range part[max(0, done-4):done] {
		out = append(out, fmt.Sprintf("[%s..%s] %s", time.Duration(o.Call), time.Duration(o.Return),
			m.DescribeOperation(o.Input, o.Output)))
	}
	return fmt.Sprintf("not linearizable, of %d operations the last are %s", len(part), strings.Join(out, "; "))
}

// Value is an assignment.
type Value struct {
	Owner, Target string
	// Move is zero without a target.
	Move, Epoch uint64
}

// Kind says what an operation does.
type Kind uint8

// The kinds.
const (
	// Read is any operation that returns the assignment without changing its owner, target or move.
	Read Kind = iota
	// SetTarget sets the target to To if owner, target and epoch match Expect, or unconditionally if Expect is zero.
	SetTarget
	// Cancel clears the target if the current move is Move. Zero matches any move.
	Cancel
	// Flip makes the target the owner if the current move is Move.
	Flip
	// Forget removes the node Expect.Owner: To replaces it as the owner, and it is cleared as the target.
	Forget
	// Recall clears the target if the owner is Expect.Owner, as the end of that node's drain does.
	Recall
)

// Op is the input of an operation.
type Op struct {
	Kind   Kind
	Expect Value
	To     string
	Move   uint64
}

func (o Op) String() string {
	switch o.Kind {
	case SetTarget:
		if o.Expect == (Value{}) {
			return "set target " + o.To
		}
		return fmt.Sprintf("set target %s, expecting %v", o.To, o.Expect)
	case Cancel:
		return fmt.Sprintf("cancel move %d", o.Move)
	case Flip:
		return fmt.Sprintf("flip move %d", o.Move)
	case Forget:
		return fmt.Sprintf("forget %s for %s", o.Expect.Owner, o.To)
	case Recall:
		return "recall to " + o.Expect.Owner
	case Read:
	}
	return "read"
}

// String is owner, target, move and epoch.
func (v Value) String() string {
	if v.Target == "" {
		return fmt.Sprintf("%s@%d", v.Owner, v.Epoch)
	}
	return fmt.Sprintf("%s->%s(%d)@%d", v.Owner, v.Target, v.Move, v.Epoch)
}

// answer is the output of an operation.
type answer struct {
	unknown bool
	// refused says that it changed nothing.
	refused bool
	// seen is the assignment after it.
	seen Value
}

func (a answer) String() string {
	switch {
	case a.unknown:
		return "unknown"
	case a.refused:
		return "refused, " + a.seen.String()
	}
	return a.seen.String()
}

// anyMove stands for the id of a move whose creator never received it.
const anyMove = ^uint64(0)

// register is the model's state. The zero value is an unknown assignment. Its epoch is a lower bound.
type register struct {
	Value
	known bool
}

// apply returns the register after o, and whether o took effect.
func (r register) apply(o Op) (register, bool) {
	if !r.known {
		return r, o.Kind != SetTarget // the state stays unknown
	}
	moving := r.Target != ""
	next := r
	next.Epoch++
	switch {
	case o.Kind == SetTarget && o.Expect == (Value{}):
		next.Target, next.Move = o.To, anyMove
	case o.Kind == SetTarget && r.Owner == o.Expect.Owner && r.Target == o.Expect.Target && r.Epoch <= o.Expect.Epoch:
		next.Target, next.Move, next.Epoch = o.To, anyMove, o.Expect.Epoch+1
	case o.Kind == Cancel && moving && (o.Move == 0 || o.Move == r.Move || r.Move == anyMove):
		next.Target, next.Move = "", 0
	case o.Kind == Flip && moving && (o.Move == r.Move || r.Move == anyMove):
		next.Owner, next.Target, next.Move = r.Target, "", 0
	case o.Kind == Forget && r.Owner == o.Expect.Owner:
		next.Owner, next.Target, next.Move = o.To, "", 0
	case o.Kind == Forget && moving && r.Target == o.Expect.Owner,
		o.Kind == Recall && moving && r.Owner == o.Expect.Owner:
		next.Target, next.Move = "", 0
	default:
		return r, false
	}
	return next, true
}

// sees returns the register after a client observed v, or false if that is impossible. Unless closed, unrecorded
// writers may have changed the assignment.
func (r register) sees(v Value, closed bool) (register, bool) {
	switch {
	case !r.known:
	case v.Epoch < r.Epoch:
		return r, false
	case (closed || v.Epoch == r.Epoch) && (v.Owner != r.Owner || v.Target != r.Target ||
		v.Move != r.Move && r.Move != anyMove):
		return r, false
	}
	return register{Value: v, known: true}, true
}

func model(closed bool) porcupine.Model {
	return porcupine.Model{
		Init: func() any { return register{} },
		Step: func(state, input, output any) (bool, any) {
			r, o, a := state.(register), input.(Op), output.(answer)
			switch {
			case a.unknown:
				r, _ = r.apply(o)
				return true, r
			case a.refused || o.Kind == Read:
				next, ok := r.sees(a.seen, closed)
				return ok, next
			case o.Kind == SetTarget && o.Expect == (Value{}):
				if a.seen.Target != o.To || r.known && a.seen.Epoch <= r.Epoch {
					return false, r
				}
				if !closed { // an unrecorded writer may have changed the owner
					return true, register{Value: a.seen, known: true}
				}
			case o.Kind == SetTarget:
				// An unrecorded writer may have produced the expected value.
				if r.known && (r.Epoch > o.Expect.Epoch || a.seen.Epoch != o.Expect.Epoch+1) {
					return false, r
				}
				before := o.Expect
				before.Move = r.Move
				var ok bool
				if r, ok = r.sees(before, closed); !ok {
					return false, r
				}
			}
			// Cancelling or flipping a finished move succeeds without a change.
			next, took := r.apply(o)
			next, ok := next.sees(a.seen, closed)
			if !ok && took && r.Move == anyMove { // the unknown move id may differ from o.Move
				next, ok = r.sees(a.seen, closed)
			}
			return ok, next
		},
		DescribeOperation: func(input, output any) string { return fmt.Sprintf("%v: %v", input, output) },
	}
}
