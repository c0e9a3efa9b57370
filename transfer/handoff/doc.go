// Package handoff is the source's state machine of a move. Step is pure: it has no I/O, clock or randomness.
//
// The source is passive. It freezes on request once a grant is committed, and releases the freeze without the
// destination's help. It tolerates a slow or dead destination, unreachable controllers, lost or duplicate responses and
// a restart in any phase.
//
// A State belongs to one outbound marker and one goroutine. It starts as Marked, or as Fenced after the node has
// restarted or was declared dead. Package transfer executes the effects and feeds each result back as an event.
//
//   - Invariant I6: the source thaws only after the latest grant was revoked, or after a linearizable read shows that
//     the move was cancelled. A timer only starts the revocation. Responses about older handoffs are ignored.
//   - Invariant I7: Fenced ends only after the registration and a later linearizable read.
//   - Invariant I9: the marker is removed only after a linearizable read shows that the move was cancelled and this
//     node is the owner. After a flip it stays until the copy is reclaimed.
package handoff
