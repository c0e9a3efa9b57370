// Package client is the Go client for a cluster: topics, nodes and moves on the controllers, and records on the agents.
//
// Create a Client with the addresses of one or more controllers. Producer and Consumer cover most uses. Cluster,
// Topics, Data and the other accessors expose the generated services, to which the client adds:
//
//   - Failover. A call tries each address until one answers, starting with the leader if known. The call is retried
//     while there is no leader or the agents are full or draining, until its context ends. Other errors are returned.
//   - Idempotent mutations. A mutation gets a request id and is retried with the same id, so it is applied once. A
//     mutation with no request id in the API is not retried, and fails with ErrOutcomeUnknown.
//   - Routing. Data calls go to the agents that own the topic's partitions, and follow moves and failures. Produce
//     fails over from a hung agent in about a second. Produce is retried after an unknown outcome, so a record may be
//     stored twice.
//   - Batching. Concurrent Produce calls share a request.
//   - Resumable watches. WatchRoutes continues across controllers, from a snapshot if its revision was compacted.
//
// The clients of your own store find a partition's service with Partitions and Resolve.
//
// Use ReasonOf and DetailOf to inspect errors. A call without a deadline waits indefinitely while there is no leader.
//
// The client has no transactions and stores no offsets; the cluster keeps each consumer group's position.
//
// # Concurrency
//
// A Client is safe for concurrent use. Close ends its background work; calls in progress end with their contexts.
package client
