// Package planner decides which partitions should move and where new ones are placed.
//
// Planning is a pure function from a [View] and [Limits] to a [Result]; the caller executes the moves. It is
// level-triggered: a plan depends only on the current state, so a lost, partly executed or outdated plan is simply
// recomputed. Callers that plan repeatedly keep a [Stores], which caches the plan while the cluster follows it.
//
// # Model
//
// A pool is the set of partitions with the same store and constraints. Each pool is balanced independently.
//
// A receiver is an eligible node that is alive and reachable, and not draining, in maintenance, silent or settling.
// Silent and settling nodes become receivers if there are no others. A moving partition counts at its target. A
// partition whose owner is dead stays in place and is not counted.
//
// # Rules
//
// In order of precedence:
//
//  1. Eligibility and space. A destination has the partition's store and satisfies its constraints. Including incoming
//     data, its disk stays within [Limits.LowDiskPercent], or [Limits.HighDiskPercent] for rule 4. Space that will be
//     freed later is not counted. A node with a slow disk receives only what no other node can take.
//  2. Pins. A pinned partition moves only in a drain that overrides pins, and one with balancing off only in a drain.
//     Both count toward their owner's share.
//  3. Disk relief. A disk above the high mark sheds partitions of any pool down to the low mark, regardless of the
//     rebalance window. Outgoing moves and pending deletions count as freed. It prefers few moves and few bytes.
//  4. Drains and constraints. Partitions leave nodes that are draining or violate their constraints, regardless of
//     cooldown and rebalance window. So do those that return to their [Partition.Home], which also overrides rule 2.
//  5. Balance. With T partitions and total weight W, a receiver of weight w ends with T·w/W, rounded up or down. If
//     free space or pins prevent that, the other receivers share the rest. With [Limits.ByBytes], sizes plus 1 MiB per
//     partition are balanced instead: balancing starts at 10% from a share and stops at 5%. If every weight is 1, those
//     shares follow the disk sizes. Balancing skips the partitions in [Result.Moved].
//  6. Follower separation. A follower is placed off its parent's node, and then out of its zone, with extra moves if
//     necessary. This is a bounded local search.
//  7. Minimal movement. Apart from rules 3 and 6, balancing by count makes the fewest possible moves.
//  8. Preferences. Among minimal plans, a greedy choice keeps children off their parent's node, spreads each topic
//     across nodes and then zones, and evens out bytes. Preferences never add a move.
//
// The planner first computes the complete desired placement and then admits moves by urgency as far as the limits
// allow. Within drains and within balancing by count, a free slot goes to a move between idle nodes, busiest node
// first. The remainder is counted in the [Result]; partitions that cannot be placed are in [Result.Blocked].
// Replanning while moves run converges without oscillation.
//
// # Failures
//
//   - If a target dies, drains or stops satisfying the constraints, the move is retargeted or cancelled. The exceptions
//     are a dead owner, because the target may then hold the only surviving copy, and [Partition.AwaitsTarget].
//   - A move that makes no progress releases its slot, so it does not delay others.
//   - Required moves avoid [Node.FailedTargets] if another receiver has space. Optional moves there are left out.
//   - A crashing node receives partitions only if no other node is a receiver.
//   - A flapping node is settling when it returns, and receives nothing until it is stable.
//   - A destination that fills up gets no further moves.
//
// # Concurrency and cost
//
// Functions share no state, do not modify their arguments and may run concurrently. A plan takes O((P + N) log N) for
// P partitions and N nodes. Admitting moves from a cached plan takes O(N) plus the number of waiting moves, and
// O(P) while a disk needs relief.
package planner
