// Package memory is an in-process consensus.Backend for tests, with one shared log and instant elections.
//
// It implements ordering, durability across member restarts, barriers, leadership, membership and partitions. It has no
// network or disk. A proposal commits when the leader and a quorum of voters are reachable. An isolated member neither
// applies nor leads, and its calls block until it is reconnected.
//
// All types are safe for concurrent use. Each Backend applies entries in one goroutine, which Stop waits for.
package memory
