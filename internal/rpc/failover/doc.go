// Package failover sends calls and watches to whichever controller is available. It is shared by package client and
// by the agents.
//
//   - Pool orders the addresses: the known leader first, unreachable controllers last.
//   - Party retries a call at each address in turn. A call that may have been applied is never reported as refused
//     (invariant I8).
//   - Watch resumes streams across controllers, and delivers every revision exactly once and in order.
//   - Bound and Learner name the cluster in each request, and OwnClusterOnly refuses those of another cluster.
//
// The package does not interpret requests, and never branches on the text of an error.
package failover
