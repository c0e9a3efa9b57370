package consensustest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/naradctl/naradctl-plane/consensus"
)

// Patience bounds every wait of the suite.
const Patience = time.Minute

// Cluster is the cluster under test. Members are indexed from 0.
type Cluster interface {
	// Len counts all members that were ever started.
	Len() int
	// Backend returns a member's present backend, running or stopped.
	Backend(i int) consensus.Backend
	Machine(i int) *Machine
	// Isolate partitions a member from all others, or reconnects it.
	Isolate(i int, cut bool)
	// Restart stops a member and starts it again on its disk.
	Restart(i int)
	// Crash kills a member and restarts it with only its durable state.
	Crash(i int)
	// Join admits a new member as a learner, starts it, and returns its index.
	Join() int
}

// Factory starts a cluster of n voters that stops with the test. Logs are compacted every compactEvery entries, so a
// member that lags further needs a snapshot.
type Factory func(t *testing.T, n int, compactEvery uint64) Cluster

type testCase struct {
	name string
	run  func(*testing.T, Factory)
}

func runAll(t *testing.T, f Factory, cases []testCase) {
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) { c.run(t, f) })
	}
}

// Run runs the cases that every backend must pass.
func Run(t *testing.T, f Factory) {
	runAll(t, f, []testCase{
		{"OrderAlikeEverywhere", testOrder},
		{"SingleMember", testSingle},
		{"BarrierOnFollowerSeesCommitted", testBarrier},
		{"BarrierWaitsForLeader", testBarrierWithoutLeader},
		{"LeaderBarrierTellsTerm", testLeaderBarrier},
		{"ProposalIsBoundToItsTerm", testInTerm},
		{"FollowerRefusesProposals", testNotLeader},
		{"DeposedLeaderIsRefused", testDeposed},
		{"AppliedOnceWhateverIsLost", testOnce},
		{"LeadershipChange", testLeadershipChange},
		{"DurableOverRestart", testDurable(Cluster.Restart)},
		{"DurableOverCrashOfAll", testDurable(Cluster.Crash)},
		{"StateMachineErrorStops", testStateMachineError},
		{"StopAnswersEveryone", testStop},
		{"TransferLeadership", testTransfer},
		{"SnapshotCatchUp", testSnapshot},
		{"StartFromNothing", testNothing},
	})
}

// RunVoters runs the additional cases for backends whose members vote.
func RunVoters(t *testing.T, f Factory) {
	runAll(t, f, []testCase{
		{"LearnerAddPromoteRemove", testMembers},
		{"LaggingLearnerIsNotPromoted", testNotReady},
		{"RemovedIDNeverReturns", testRemovedID},
		{"RemoveLeader", testRemoveLeader},
		{"RemovedWhileCutOffLearnsIt", testRemovedWhileCutOff},
		{"SnapshotWhileMembersChange", testSnapshotMembers},
	})
}

// Eventually polls cond until it is true, and fails the test after Patience.
func Eventually(t testing.TB, what string, cond func() bool) {
	t.Helper()
	deadline := time.NewTimer(Patience)
	defer deadline.Stop()
	tick := time.NewTicker(2 * time.Millisecond)
	defer tick.Stop()
	for !cond() {
		select {
		case <-tick.C:
		case <-deadline.C:
			t.Fatalf("timed out after %v waiting for: %s", Patience, what)
		}
	}
}

// Context returns a context that expires after Patience.
func Context(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), Patience)
	t.Cleanup(cancel)
	return ctx
}

// Leader waits until the members in among agree on a leader from that set, and returns the leader's index. An empty
// among means all members.
func Leader(t testing.TB, c Cluster, among ...int) int {
	t.Helper()
	if len(among) == 0 {
		among = others(c)
	}
	leader := -1
	Eventually(t, fmt.Sprintf("a leader among %v", among), func() bool {
		leader = slices.IndexFunc(among, func(i int) bool { return c.Backend(i).Status().IsLeader() })
		if leader < 0 {
			return false
		}
		leader = among[leader]
		return !slices.ContainsFunc(among, func(i int) bool {
			return c.Backend(i).Status().Leader != c.Backend(leader).Status().Self
		})
	})
	return leader
}

// Propose proposes command at the leader of among, retrying only after errors that mean it was not applied. It returns
// the command's index.
func Propose(t testing.TB, c Cluster, command string, among ...int) uint64 {
	t.Helper()
	for {
		l := Leader(t, c, among...)
		_, index, err := c.Backend(l).Propose(Context(t), []byte(command))
		switch {
		case err == nil:
			return index
		case errors.Is(err, consensus.ErrNotLeader), errors.Is(err, consensus.ErrBusy):
		default:
			t.Fatalf("propose %q at member %d: %v", command, l, err)
		}
	}
}

// ProposeMany proposes n commands, as Propose does.
func ProposeMany(t testing.TB, c Cluster, n int, among ...int) {
	t.Helper()
	for i := range n {
		Propose(t, c, fmt.Sprint(i), among...)
	}
}

// WantRecords waits until all members agree, and checks that they have n records.
func WantRecords(t testing.TB, c Cluster, n int) {
	t.Helper()
	Leader(t, c)
	if got := len(Alike(t, c)); got != n {
		t.Fatalf("%d records were applied, want %d", got, n)
	}
}

// wantRestore fails the test unless member i has restored more than before snapshots.
func wantRestore(t testing.TB, c Cluster, i, before int) {
	t.Helper()
	if c.Machine(i).Restores() == before {
		t.Fatal("the member caught up without a snapshot; the test shows nothing")
	}
}

// wantEnd waits until a backend has stopped, because of want.
func wantEnd(t testing.TB, b consensus.Backend, want error) {
	t.Helper()
	select {
	case <-b.Done():
	case <-time.After(Patience):
		t.Fatalf("a member is still running, want it to stop with %v", want)
	}
	if err := b.Err(); !errors.Is(err, want) {
		t.Fatalf("it stopped because of %v, want %v", err, want)
	}
}

// Alike waits until the members have applied everything that is committed, checks that their records and
// metadata are equal, and returns the records.
func Alike(t testing.TB, c Cluster, among ...int) []Record {
	t.Helper()
	if len(among) == 0 {
		among = others(c)
	}
	for _, i := range among {
		if err := c.Backend(i).Barrier(Context(t)); err != nil {
			t.Fatalf("barrier on member %d: %v", i, err)
		}
	}
	// A new leader can append an entry after the barriers, so each member's index and state come from one sample.
	states := make([]state, len(among))
	Eventually(t, fmt.Sprintf("members %v have equal applied indexes", among), func() bool {
		for k, i := range among {
			states[k] = c.Machine(i).sample()
		}
		return !slices.ContainsFunc(states, func(s state) bool { return s.Applied != states[0].Applied })
	})
	for k, i := range among {
		if diff := cmp.Diff(states[0], states[k], cmpopts.EquateEmpty()); diff != "" {
			t.Fatalf("members %d and %d differ (-%d +%d):\n%s", among[0], i, among[0], i, diff)
		}
	}
	return states[0].Records
}

// others returns the indexes of all members except those in not.
func others(c Cluster, not ...int) []int {
	var out []int
	for i := range c.Len() {
		if !slices.Contains(not, i) {
			out = append(out, i)
		}
	}
	return out
}
