package history

import (
	"strings"
	"testing"
	"time"
)

var (
	a1 = Value{Owner: "a", Epoch: 1}
	a2 = Value{Owner: "a", Target: "b", Move: 7, Epoch: 2}
	b3 = Value{Owner: "b", Epoch: 3}
)

// step is one operation. seen is nil if its outcome is unknown.
type step struct {
	o        Op
	from, to int
	seen     *Value
	refused  bool
}

func read(from, to int, v Value) step { return step{from: from, to: to, seen: &v} }

func done(o Op, from, to int, v Value) step { return step{o: o, from: from, to: to, seen: &v} }

func refused(o Op, from, to int, v Value) step {
	return step{o: o, from: from, to: to, seen: &v, refused: true}
}

func unknown(o Op, from int) step { return step{o: o, from: from} }

func check(closed bool, steps []step) []string {
	r := NewAssignments(closed)
	for _, s := range steps {
		p := r.Call("t/0", s.o, at(s.from))
		switch {
		case s.seen == nil:
		case s.refused:
			p.Refused(*s.seen, at(s.to))
		default:
			p.Done(*s.seen, at(s.to))
		}
	}
	faults, _ := r.Check(SearchLimit)
	return faults
}

func TestHistories(t *testing.T) {
	set, flip, cancel := Op{Kind: SetTarget, Expect: a1, To: "b"}, Op{Kind: Flip, Move: 7}, Op{Kind: Cancel, Move: 7}
	begin := []step{read(0, 1, a1), done(set, 2, 3, a2), done(flip, 4, 5, b3)}
	for name, c := range map[string]struct {
		steps []step
		bad   bool
		// open is set if the result is the opposite when unrecorded writers are allowed.
		open bool
	}{
		"in order":   {steps: append(begin, read(6, 7, b3))},
		"stale read": {steps: append(begin, read(6, 7, a2)), bad: true},
		"read of an earlier grant": {
			steps: []step{read(0, 1, a2), read(2, 3, Value{"a", "b", 7, 5}), read(4, 5, a2)}, bad: true,
		},
		"a read meanwhile may be either":    {steps: append(begin, read(4, 8, a2), read(4, 8, b3))},
		"two reads meanwhile, in one order": {steps: append(begin, read(2, 5, b3), read(6, 7, a2)), bad: true},
		"one epoch, two values": {
			steps: append(begin, read(6, 7, Value{Owner: "c", Epoch: 3})), bad: true,
		},
		"nobody wrote that": {
			steps: append(begin, read(6, 7, Value{Owner: "c", Epoch: 9})), bad: true, open: true,
		},
		"a flip of another's epoch": {steps: append(begin, read(6, 7, Value{Owner: "b", Epoch: 6}))},
		"lost update":               {steps: append(begin, done(set, 6, 7, a2)), bad: true},
		"set twice": {
			steps: []step{read(0, 1, a1), done(set, 2, 3, a2), done(set, 4, 5, Value{"a", "b", 8, 3})}, bad: true,
		},
		"refused by what was there":     {steps: append(begin, refused(set, 6, 7, b3))},
		"refused by what was long gone": {steps: append(begin, refused(set, 6, 7, a2)), bad: true},
		"flipped before":                {steps: append(begin, done(flip, 6, 7, b3))},
		"flipped, and nothing came of it": {
			steps: []step{read(0, 1, a2), done(flip, 2, 3, Value{"a", "b", 7, 3})}, bad: true,
		},
		"an unknown flip, seen late": {
			steps: []step{read(0, 1, a2), unknown(flip, 2), read(3, 4, a2), read(5, 6, b3)},
		},
		"an unknown flip, undone": {steps: []step{read(0, 1, a2), unknown(flip, 2), read(3, 4, b3),
			read(5, 6, Value{"a", "b", 7, 9})}, bad: true, open: true},
		"an unknown flip, never": {steps: []step{read(0, 1, a2), unknown(flip, 2), read(3, 4, a2)}},
		"seen before it was called": {
			steps: []step{read(0, 1, a2), read(2, 3, b3), unknown(flip, 4)}, bad: true, open: true,
		},
		"unknown target and flip, both": {
			steps: []step{read(0, 1, a1), unknown(set, 2), unknown(flip, 3), read(4, 5, b3)},
		},
		"unknown target, another expected": {steps: []step{read(0, 1, Value{Owner: "a", Epoch: 4}), unknown(set, 2),
			read(3, 4, Value{"a", "b", 7, 5})}, bad: true, open: true},
		"set over a flip that nobody recorded": {steps: []step{read(0, 1, a2),
			done(Op{Kind: SetTarget, To: "c"}, 2, 3, Value{"b", "c", 9, 4})}, bad: true, open: true},
		"set without an expectation": {
			steps: append(begin, done(Op{Kind: SetTarget, To: "c"}, 6, 7, Value{"b", "c", 9, 4})),
		},
		"set, and an older epoch comes of it": {
			steps: append(begin, done(Op{Kind: SetTarget, To: "b"}, 6, 7, a2)), bad: true,
		},
		"two are told the same change": {steps: []step{done(Op{Kind: SetTarget, To: "b"}, 0, 1, a2),
			done(Op{Kind: SetTarget, To: "b"}, 2, 3, a2)}, bad: true},
		"flipped before an unknown target": {
			steps: append(begin, unknown(Op{Kind: SetTarget, Expect: b3, To: "c"}, 6),
				done(flip, 8, 9, Value{"b", "c", 9, 4})),
		},
		"flipped, with an unknown target": {
			steps: append(begin, unknown(Op{Kind: SetTarget, Expect: b3, To: "c"}, 6),
				done(flip, 8, 9, Value{"b", "d", 9, 4})), bad: true, open: true,
		},
		"forgotten with its owner": {steps: []step{read(0, 1, a2),
			unknown(Op{Kind: Forget, Expect: a1, To: "c"}, 2), read(3, 4, Value{Owner: "c", Epoch: 3})}},
		"forgotten with another owner": {
			steps: []step{read(0, 1, a2), unknown(Op{Kind: Forget, Expect: b3, To: "c"}, 2),
				read(3, 4, Value{Owner: "c", Epoch: 3})}, bad: true, open: true,
		},
		"cancelled": {steps: []step{read(0, 1, a2),
			done(cancel, 2, 3, Value{Owner: "a", Epoch: 3}), read(4, 5, Value{Owner: "a", Epoch: 3})}},
		"cancelled and flipped": {
			steps: []step{read(0, 1, a2), done(cancel, 2, 3, Value{Owner: "a", Epoch: 3}),
				done(flip, 4, 5, Value{Owner: "b", Epoch: 4})}, bad: true, open: true,
		},
	} {
		for _, closed := range []bool{true, false} {
			faults := check(closed, c.steps)
			bad := c.bad && (closed || !c.open)
			if (len(faults) > 0) != bad {
				t.Errorf("%s, closed %t: %v", name, closed, faults)
			}
		}
	}
}

// TestFaultNamesTheRead checks that the report ends with the offending operation.
func TestFaultNamesTheRead(t *testing.T) {
	r := NewAssignments(true)
	r.Call("t/0", Op{}, at(0)).Done(a1, at(1))
	r.Call("t/0", Op{Kind: SetTarget, Expect: a1, To: "b"}, at(2)).Done(a2, at(3))
	r.Call("t/0", Op{}, at(4)).Done(a1, at(5))
	r.Call("t/0", Op{}, at(6)).Done(a2, at(7))
	r.Call("t/1", Op{}, at(6)).Done(a1, at(7))
	r.Call("t/1", Op{}, at(8)).Drop()
	faults, undecided := r.Check(SearchLimit)
	if len(faults) != 1 || undecided != 0 || !strings.HasPrefix(faults[0], "t/0: ") ||
		!strings.HasSuffix(faults[0], "[4ns..5ns] read: a@1") {
		t.Fatal(faults, undecided)
	}
	if all, unknown := r.Len(); all != 5 || unknown != 0 {
		t.Fatal(all, unknown)
	}
}

func at(i int) time.Duration { return time.Duration(i) }

func TestAnExhaustedSearchIsUndecided(t *testing.T) {
	const reads = 10
	r := NewAssignments(true)
	for i := range time.Duration(reads) {
		r.Call("t/0", Op{}, 2*i).Done(Value{Owner: "a", Epoch: 1}, 2*i+1)
	}
	for limit, want := range map[int]int{reads - 1: 1, reads: 0} {
		if faults, undecided := r.Check(limit); len(faults) != 0 || undecided != want {
			t.Errorf("within %d steps: faults %q and %d undecided, want none and %d", limit, faults, undecided, want)
		}
	}
}
