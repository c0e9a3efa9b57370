// Package history records what callers were told, of a simulated cluster or a real one, and judges whether it can be
// true.
//
// Watches hold each stream of changes against what a watch promises, and the streams against each other.
//
// Assignments are what callers did with the assignments of partitions. Porcupine says whether all of it can have
// happened one after the other, each operation at some instant between its call and its return. An assignment is a
// register: owner, target, move, and an epoch that each change raises. It is read, and changed by compare-and-swap: a
// target is set where owner, target and epoch are as expected, a move is cancelled or flipped where it is current. An
// operation whose outcome is unknown may take effect at any later instant, or never. A refusal that names the
// assignment is a read. It does not know who may write: refusals without an assignment are not judged, and the rules of
// a flip (grants, nonces) are the business of others.
//
// Times come from the caller, virtual or real.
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

// Pending is an operation that was called. Without a further word its outcome is unknown.
type Pending struct {
	r       *Assignments
	op      porcupine.Operation
	dropped bool
}

// NewAssignments returns an empty recorder. Closed says that everything that changes owner, target or move is recorded;
// otherwise others may change them at any time, and only epochs tell what is newer.
func NewAssignments(closed bool) *Assignments {
	return &Assignments{closed: closed, ops: map[string][]*Pending{}}
}

// Call records that o was called on a partition. Of times, only the order matters.
func (r *Assignments) Call(partition string, o Op, at time.Duration) *Pending {
	p := &Pending{
		r: r, op: porcupine.Operation{Input: o, Output: answer{unknown: true}, Call: int64(at), Return: math.MaxInt64},
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.ops[partition] = append(r.ops[partition], p)
	return p
}

// Done records that the operation took effect, or has before, and left seen behind.
func (p *Pending) Done(seen Value, at time.Duration) { p.end(answer{seen: seen}, at) }

// Refused records that the operation changed nothing where seen was found.
func (p *Pending) Refused(seen Value, at time.Duration) { p.end(answer{refused: true, seen: seen}, at) }

func (p *Pending) end(a answer, at time.Duration) {
	p.r.mu.Lock()
	defer p.r.mu.Unlock()
	p.op.Output, p.op.Return = a, int64(at)
}

// Drop takes back an operation that certainly had no effect and told nothing.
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

// Check says of each partition whose history is not linearizable which; and how many of them could not be decided
// within limit, which is zero for as long as it takes.
func (r *Assignments) Check(limit time.Duration) (faults []string, undecided int) {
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
		// Mostly, what is unknown never took effect: then it need not be tried everywhere.
		if porcupine.CheckOperationsTimeout(m, known, limit) == porcupine.Ok {
			continue
		}
		switch porcupine.CheckOperationsTimeout(m, all, limit) {
		case porcupine.Illegal:
			faults = append(faults, fmt.Sprintf("%s: %s", q, shortest(m, all)))
		case porcupine.Unknown:
			undecided++
		case porcupine.Ok:
		}
	}
	return faults, undecided
}

// shortest describes the end of the shortest beginning of a history that is not linearizable.
func shortest(m porcupine.Model, ops []porcupine.Operation) string {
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
		if porcupine.CheckOperationsTimeout(m, until(at), time.Second) == porcupine.Illegal {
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
	// Read changes nothing. Everything that is answered with the assignment and leaves owner, target and move alone is
	// one.
	Read Kind = iota
	// SetTarget makes To the target where owner, target and epoch are those of Expect; of whatever is there if that is
	// zero.
	SetTarget
	// Cancel takes the target away where the move is Move, or any for zero.
	Cancel
	// Flip makes the target the owner where the move is Move.
	Flip
	// Forget makes To the owner where that is Expect's, and takes the target away where that is the same node.
	Forget
)

// Op is what is asked for.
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

// answer is how an operation ended.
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

// anyMove is the move of a target that somebody set without learning of it.
const anyMove = ^uint64(0)

// register is what is known of the assignment at an instant. The zero value knows nothing. Its epoch is a lower bound.
type register struct {
	Value
	known bool
}

// apply returns the register after o, and whether o took effect.
func (r register) apply(o Op) (register, bool) {
	if !r.known {
		return r, o.Kind != SetTarget // nothing can be said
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
	case o.Kind == Forget && moving && r.Target == o.Expect.Owner:
		next.Target, next.Move = "", 0
	default:
		return r, false
	}
	return next, true
}

// sees returns the register after somebody was shown v; false if it can't have been v. Unless closed, writers that are
// not recorded may have changed it since.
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
				if !closed { // the owner may be another than the last one seen
					return true, register{Value: a.seen, known: true}
				}
			case o.Kind == SetTarget:
				// Whoever is not recorded may have made it as expected.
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
			// A move that is over already is cancelled or flipped by an answer alone.
			next, took := r.apply(o)
			next, ok := next.sees(a.seen, closed)
			if !ok && took && r.Move == anyMove { // the target's move is another than this one
				next, ok = r.sees(a.seen, closed)
			}
			return ok, next
		},
		DescribeOperation: func(input, output any) string { return fmt.Sprintf("%v: %v", input, output) },
	}
}
