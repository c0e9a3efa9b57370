package cluster_test

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
)

var (
	decommissions    = flag.Int("decommissions", 6, "the number of nodes that TestDecommissionAndWipe removes")
	decommissionSeed = flag.Uint64("decommission-seed", 1, "the seed of TestDecommissionAndWipe; 0 picks one")
)

const (
	// wipesPerCluster keeps the topic small, and each cluster within its time limit.
	wipesPerCluster = 25
	wipePartitions  = 12
	// rebalanceSpan is about as long as the rebalance after a join.
	rebalanceSpan = 800 * time.Millisecond
)

// victimRole is the part that a node plays in a rebalance when its decommission begins.
type victimRole string

const (
	victimSource      victimRole = "source"
	victimDestination victimRole = "destination"
	victimNewcomer    victimRole = "newcomer"
)

// TestDecommissionAndWipe takes "you can now delete its data" literally. It decommissions nodes at random moments of
// rebalances under traffic, and deletes each data directory as soon as the command returns. No acknowledged record may
// be missing, and no node may return. The seed determines the test's choices, but not the timing of the daemons.
func TestDecommissionAndWipe(t *testing.T) {
	t.Parallel()
	firstSeed := cmp.Or(*decommissionSeed, uint64(rand.Uint32()))
	for done := 0; done < *decommissions; done += wipesPerCluster {
		seed := firstSeed + uint64(done/wipesPerCluster)
		t.Run(fmt.Sprintf("seed=%d", seed), func(t *testing.T) {
			t.Parallel()
			w := startWipes(t, seed)
			roles := []victimRole{victimSource, victimDestination, victimNewcomer}
			for i := range min(wipesPerCluster, *decommissions-done) {
				w.replaceNode(roles[i%len(roles)])
			}
			w.judge()
		})
	}
}

// wipeRun is a cluster whose nodes are replaced one at a time.
type wipeRun struct {
	*env
	seed        uint64
	live, wiped []*harness.Process
}

func startWipes(t *testing.T, seed uint64) *wipeRun {
	e := startWith(t, 3, 3, func(o *harness.Options) {
		// With the default heartbeat interval, the leader's reports are as stale as in production.
		o.ControllerArgs, o.AgentArgs, o.FaultsFor = nil, nil, nil
	})
	// The limits spread a rebalance over rebalanceSpan.
	e.set(&settings{
		MoveCooldown: durationpb.New(0), MaxMovesPerNode: new(uint32(2)), CopyRatePerNode: new(uint64(2 << 20)),
	})
	e.create("orders", wipePartitions)
	e.fillWith("orders", 4<<20, true)
	e.trafficEvery("orders", 20*time.Millisecond)
	return &wipeRun{env: e, seed: seed, live: slices.Clone(e.cluster.Agents)}
}

// replaceNode adds a node, and removes the node with the given role during the rebalance that follows.
func (w *wipeRun) replaceNode(role victimRole) {
	random := rand.New(rand.NewPCG(w.seed, uint64(len(w.wiped))))
	victim, err := w.cluster.AddAgent(w.ctx, fmt.Sprintf("agent-%d", len(w.cluster.Agents)+1))
	w.must(err)
	w.live = append(w.live, victim)
	w.load.SetAgents(harness.Addresses(w.live))

	moment := time.Duration(random.Int64N(int64(rebalanceSpan)))
	if role == victimNewcomer {
		moment /= 4 // around the start of its first moves
	}
	backoff.Sleep(w.ctx, moment)
	switch role {
	case victimSource:
		victim = w.cluster.Process(w.moveInFlight(random).GetOwner())
	case victimDestination:
		victim = w.cluster.Process(w.moveInFlight(random).GetTarget())
	}
	began := time.Now()
	w.decommissionAndWipe(victim)
	w.Logf("%s, a %s %s after the join, left in %s",
		victim.Name, role, moment.Round(time.Millisecond), time.Since(began).Round(time.Millisecond))
	w.checkNoneReturned()
}

// moveInFlight returns the assignment of a random moving partition. If none is moving, it starts a move.
func (w *wipeRun) moveInFlight(random *rand.Rand) (moving *planev1.Assignment) {
	w.until("a move is in flight", func() error {
		all, err := w.cluster.API.Assignments(w.ctx, "orders")
		if err != nil {
			return err
		}
		for _, i := range random.Perm(len(all)) {
			if moving = all[i]; moving.GetTarget() != "" {
				return nil
			}
		}
		to := w.live[random.IntN(len(w.live))].Name
		_, err = w.cluster.API.StartMove(w.ctx, "orders", random.Uint32N(wipePartitions), to)
		return errors.Join(err, errors.New("none is"))
	})
	return moving
}

// decommissionAndWipe leaves the agent running, so that it has every chance to register again.
func (w *wipeRun) decommissionAndWipe(victim *harness.Process) {
	// The other producers stay with one agent, which need not be the victim. This one keeps the victim's queue in use.
	others := slices.DeleteFunc(slices.Clone(w.live), func(p *harness.Process) bool { return p == victim })
	load := w.cluster.NewLoad(w.ledger, append([]string{victim.Address}, harness.Addresses(others)...))
	load.Produce(w.ctx, harness.Producer{Topic: "orders", Batch: 5, Size: 100, Pause: 5 * time.Millisecond, Keys: 64})
	defer load.StopProducers()

	out, code := w.cli("cluster", "decommission", victim.Name, "--wait", "--yes", "--timeout", "2m")
	if code != 0 || !strings.Contains(out, "delete its data") {
		w.Fatalf("decommission %s: exit code %d\n%s", victim.Name, code, out)
	}
	// The deletion fails if the agent creates a file meanwhile.
	w.until("the data directory is deleted", func() error { return os.RemoveAll(victim.DataDir) })
	w.live, w.wiped = others, append(w.wiped, victim)
	w.load.SetAgents(harness.Addresses(w.live))
}

func (w *wipeRun) checkNoneReturned() {
	members := w.members()
	for _, p := range w.wiped {
		if members[p.Name] != nil || w.owners.Returned(p.Name) {
			w.Fatalf("%s has returned after its decommission", p.Name)
		}
	}
}

func (w *wipeRun) judge() {
	ctx, cancel := context.WithTimeout(w.ctx, 2*time.Minute)
	defer cancel()
	for _, p := range w.wiped {
		w.must(harness.Poll(ctx, p.Name+" has exited", func() error {
			running := p.Running()
			w.checkNoneReturned()
			return harness.Check(!running, "it still runs")
		}))
	}
	// The consumers may have received a record before it was lost, so the topic is also read from its start.
	w.load.StopProducers()
	stored, err := w.load.ReadAll(ctx, w.cluster.API, "orders")
	w.must(err)
	w.Logf("decommissions=%d acknowledged=%d missing=%d stored_twice=%d",
		len(w.wiped), stored.Acknowledged, stored.Lost, stored.Duplicates)
	if faults := stored.Faults(); len(faults) > 0 {
		w.Fatalf("I2: %s", strings.Join(faults, "; "))
	}
	w.verdict()
}
