package consensustest

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/naradctl/naradctl-plane/consensus"
)

// atLeader calls fn on the current leader, retrying on ErrNotLeader and ErrBusy.
func atLeader(t *testing.T, c Cluster, among []int, fn func(consensus.Backend) error) error {
	t.Helper()
	for {
		err := fn(c.Backend(Leader(t, c, among...)))
		if !errors.Is(err, consensus.ErrNotLeader) && !errors.Is(err, consensus.ErrBusy) {
			return err
		}
	}
}

func promote(t *testing.T, c Cluster, i int, among ...int) {
	t.Helper()
	id := c.Backend(i).Status().Self
	Eventually(t, fmt.Sprintf("member %d is promoted", i), func() bool {
		err := atLeader(t, c, among, func(b consensus.Backend) error { return b.Promote(Context(t), id) })
		if err != nil && !errors.Is(err, consensus.ErrNotReady) {
			t.Fatalf("promote: %v", err)
		}
		return err == nil
	})
}

func remove(t *testing.T, c Cluster, among []int, id consensus.ID) {
	t.Helper()
	if err := atLeader(t, c, among, func(b consensus.Backend) error { return b.Remove(Context(t), id) }); err != nil {
		t.Fatalf("remove: %v", err)
	}
}

// roles returns the role of each member, as b reports it.
func roles(b consensus.Backend) map[consensus.ID]consensus.Role {
	out := map[consensus.ID]consensus.Role{}
	for _, m := range b.Status().Members {
		out[m.ID] = m.Role
	}
	return out
}

// wantVoters waits until each of the given members reports exactly those members, all as voters.
func wantVoters(t *testing.T, c Cluster, voters ...int) {
	t.Helper()
	want := map[consensus.ID]consensus.Role{}
	for _, i := range voters {
		want[c.Backend(i).Status().Self] = consensus.Voter
	}
	for _, i := range voters {
		Eventually(t, fmt.Sprintf("member %d reports %v, now %v", i, want, roles(c.Backend(i))), func() bool {
			return cmp.Equal(want, roles(c.Backend(i)))
		})
	}
}

func wantRemoved(t *testing.T, b consensus.Backend) {
	t.Helper()
	wantEnd(t, b, consensus.ErrRemoved)
	if _, _, err := b.Propose(Context(t), []byte("x")); !errors.Is(err, consensus.ErrRemoved) {
		t.Fatalf("propose at a removed member: %v, want ErrRemoved", err)
	}
}

func testMembers(t *testing.T, f Factory) {
	c := f(t, 3, 20)
	ProposeMany(t, c, 50)
	n := c.Join()
	WantRecords(t, c, 50)
	id := c.Backend(n).Status().Self
	if role := roles(c.Backend(n))[id]; role != consensus.Learner {
		t.Fatalf("the new member is a %v", role)
	}
	// Adding the same member again is a no-op.
	var self consensus.Member
	for _, m := range c.Backend(n).Status().Members {
		if m.ID == id {
			self = m.Member
		}
	}
	if err := atLeader(t, c, nil, func(b consensus.Backend) error {
		return b.AddLearner(Context(t), self)
	}); err != nil {
		t.Fatalf("add a present member again: %v", err)
	}
	promote(t, c, n)
	promote(t, c, n)
	Propose(t, c, "four voters")
	Alike(t, c)
	leader := Leader(t, c)
	Eventually(t, "all members are active and caught up", func() bool {
		return !slices.ContainsFunc(c.Backend(leader).Status().Members, func(m consensus.MemberStatus) bool {
			return !m.Active || m.Lag != 0
		})
	})
	wantVoters(t, c, others(c)...)
	// Remove a follower.
	gone := others(c, leader)[0]
	goneID := c.Backend(gone).Status().Self
	if err := c.Backend(gone).Remove(Context(t), goneID); !errors.Is(err, consensus.ErrNotLeader) {
		t.Fatalf("remove on a follower: %v, want ErrNotLeader", err)
	}
	rest := others(c, gone)
	for range 2 {
		remove(t, c, rest, goneID)
	}
	wantRemoved(t, c.Backend(gone))
	wantVoters(t, c, rest...)
	Propose(t, c, "three voters", rest...)
	Alike(t, c, rest...)
}

func testNotReady(t *testing.T, f Factory) {
	c := f(t, 3, never)
	n := c.Join()
	Leader(t, c)
	id := c.Backend(n).Status().Self
	c.Isolate(n, true)
	ProposeMany(t, c, 300, others(c, n)...)
	err := atLeader(t, c, others(c, n), func(b consensus.Backend) error { return b.Promote(Context(t), id) })
	if !errors.Is(err, consensus.ErrNotReady) {
		t.Fatalf("promote a learner that lags: %v, want ErrNotReady", err)
	}
	c.Isolate(n, false)
	Leader(t, c)
	promote(t, c, n)
	Alike(t, c)
}

func testRemovedID(t *testing.T, f Factory) {
	c := f(t, 3, never)
	l := Leader(t, c)
	gone := others(c, l)[0]
	rest := others(c, gone)
	id := c.Backend(gone).Status().Self
	remove(t, c, rest, id)
	m := consensus.Member{ID: id, Name: "again", Address: "127.0.0.1:1", StoreID: "another"}
	if err := atLeader(t, c, rest, func(b consensus.Backend) error { return b.AddLearner(Context(t), m) }); err == nil {
		t.Fatal("a removed id came back")
	}
	wantRemoved(t, c.Backend(gone))
}

func testRemoveLeader(t *testing.T, f Factory) {
	c := f(t, 3, never)
	Propose(t, c, "before")
	for alive := others(c); ; {
		l := Leader(t, c, alive...)
		err := c.Backend(l).Remove(Context(t), c.Backend(l).Status().Self)
		switch {
		case errors.Is(err, consensus.ErrNotLeader):
			continue
		case len(alive) == 1 && err == nil:
			t.Fatal("the last voter was removed")
		case len(alive) == 1:
			Propose(t, c, "alone", l)
			return
		case err != nil:
			t.Fatalf("remove the leader: %v", err)
		}
		alive = slices.DeleteFunc(alive, func(i int) bool { return i == l })
		wantRemoved(t, c.Backend(l))
		Propose(t, c, fmt.Sprint("without ", l), alive...)
		Alike(t, c, alive...)
	}
}

// testRemovedWhileCutOff checks that members removed during a partition find out without disturbing the term. Peers
// send nothing to a removed member, and a learner never campaigns, so they have to ask.
func testRemovedWhileCutOff(t *testing.T, f Factory) {
	c := f(t, 3, never)
	Propose(t, c, "x")
	voter := others(c, Leader(t, c))[0]
	learner := c.Join()
	Alike(t, c)
	fresh := c.Join() // its log may still be empty
	gone := []int{fresh, learner, voter}
	rest := others(c, gone...)
	for _, i := range gone {
		c.Isolate(i, true)
		remove(t, c, rest, c.Backend(i).Status().Self)
	}
	ProposeMany(t, c, 10, rest...)
	term := c.Backend(rest[0]).Status().Term
	for _, i := range gone {
		c.Isolate(i, false)
		wantRemoved(t, c.Backend(i))
	}
	if got := c.Backend(rest[0]).Status().Term; got != term {
		t.Fatalf("removed members that came back moved the term from %d to %d", term, got)
	}
	Alike(t, c, rest...)
}

func testTransfer(t *testing.T, f Factory) {
	c := f(t, 3, never)
	// A member that has just started may not be ready yet to lead.
	transfer := func(from int, to consensus.ID) (err error) {
		Eventually(t, "a voter is ready to lead", func() bool {
			err = c.Backend(from).TransferLeadership(Context(t), to)
			return !errors.Is(err, consensus.ErrNotReady)
		})
		return err
	}
	for i := range c.Len() {
		l := Leader(t, c)
		id := c.Backend(i).Status().Self
		if err := transfer(l, id); err != nil {
			t.Fatalf("transfer from %d to %d: %v", l, i, err)
		}
		if got := Leader(t, c); got != i {
			t.Fatalf("after a transfer to %d, %d leads", i, got)
		}
		Propose(t, c, fmt.Sprint(i))
	}
	l := Leader(t, c)
	if err := transfer(l, 0); err != nil {
		t.Fatalf("transfer to any: %v", err)
	}
	next := Leader(t, c)
	if next == l {
		t.Fatalf("after a transfer to any, %d still leads", l)
	}
	if err := c.Backend(l).TransferLeadership(Context(t), 0); !errors.Is(err, consensus.ErrNotLeader) {
		t.Fatalf("transfer by a follower: %v, want ErrNotLeader", err)
	}
	Alike(t, c)
}

// testSnapshotMembers: a member gets a snapshot while others join, are promoted and removed.
func testSnapshotMembers(t *testing.T, f Factory) {
	c := f(t, 3, 20)
	lag := others(c, Leader(t, c))[0]
	c.Isolate(lag, true)
	ProposeMany(t, c, 60, others(c, lag)...)
	gone := c.Join()
	promote(t, c, gone, others(c, lag)...)
	ProposeMany(t, c, 60, others(c, lag)...)
	before := c.Machine(lag).Restores()
	c.Isolate(lag, false)
	// The snapshot is now in flight.
	promote(t, c, c.Join(), others(c, lag)...)
	rest := others(c, gone)
	remove(t, c, others(c, gone, lag), c.Backend(gone).Status().Self)
	Alike(t, c, rest...)
	wantRestore(t, c, lag, before)
	wantVoters(t, c, rest...)
	c.Crash(lag)
	wantVoters(t, c, rest...)
}
