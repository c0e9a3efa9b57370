package planner_test

import (
	"fmt"
	"log"

	"github.com/naradctl/naradctl-plane/planner"
)

// topic returns the partitions of topic 1 with the given owners.
func topic(owners ...planner.NodeID) (partitions []planner.Partition) {
	for i, owner := range owners {
		id := planner.PartitionID{Topic: 1, Index: uint32(i)}
		partitions = append(partitions, planner.Partition{ID: id, Owner: owner})
	}
	return partitions
}

// An empty node receives its share with the fewest possible moves. The pinned partition stays.
func ExamplePlan() {
	view := planner.View{
		Nodes:      []planner.Node{{ID: "a", Alive: true}, {ID: "b", Alive: true}},
		Partitions: topic("a", "a", "a", "a"),
	}
	view.Partitions[0].Pinned = true
	for _, move := range planner.Plan(view, planner.LimitsOf(planner.DefaultSettings())).Moves {
		fmt.Printf("%s to %s (%s)\n", move.Partition, move.To, move.Reason)
	}
	// Output:
	// 1/1 to b (rebalance: a has 4, share is 2)
	// 1/2 to b (rebalance: a has 4, share is 2)
}

func ExamplePlace() {
	view := planner.View{Nodes: []planner.Node{
		{ID: "a", Alive: true, Labels: "disk=hdd"},
		{ID: "b", Alive: true, Labels: "disk=nvme"},
		{ID: "c", Alive: true, Labels: "disk=nvme"},
	}}
	owners, err := planner.Place(view, planner.Limits{}, planner.Request{Count: 4, Require: "disk=nvme"})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(owners)
	// Output: [b c b c]
}

func ExampleDrain() {
	view := planner.View{
		Nodes:      []planner.Node{{ID: "a", Alive: true}, {ID: "b", Alive: true}},
		Partitions: topic("a", "a"),
	}
	view.Partitions[1].Pinned = true
	plan, err := planner.Drain(view, planner.Limits{}, []planner.NodeID{"a"})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(plan.Moves[0].Partition, "moves to", plan.Moves[0].To)
	fmt.Println(plan.Blocked[0].Partition, "is blocked:", plan.Blocked[0].Cause)
	// Output:
	// 1/0 moves to b
	// 1/1 is blocked: pinned
}

// A control loop keeps a Stores and reports each change to it, so that the plan is not recomputed.
func ExampleStores() {
	stores := planner.NewStores(planner.View{
		Nodes:      []planner.Node{{ID: "a", Alive: true, Draining: true}, {ID: "b", Alive: true}},
		Partitions: topic("a", "a"),
	})
	limits := planner.Limits{MaxInFlight: 1}
	for plan := stores.Plan(limits); len(plan.Moves) > 0; plan = stores.Plan(limits) {
		move := plan.Moves[0]
		stores.Set(planner.Partition{ID: move.Partition, Owner: move.From, Target: move.To})
		fmt.Printf("copying %s, %d waiting\n", move.Partition, plan.Waiting)
		stores.Set(planner.Partition{ID: move.Partition, Owner: move.To})
	}
	// Output:
	// copying 1/0, 1 waiting
	// copying 1/1, 0 waiting
}
