// Package move is the destination's state machine of a move. Step is pure: it has no I/O, clock or randomness.
//
// Package transfer executes the effects that Step returns, and feeds each result back as an event. A Save is fsynced
// before the work that follows it. Lost responses, crashes, source failures, cancellation, a full disk and corrupt
// data are all events, and [Transitions] lists their results. A State belongs to one goroutine.
//
//   - Invariant I5: CompleteMove is sent only in Flipping. That phase follows a verified install, or a restart that
//     finds the installed copy on disk.
//   - Invariant I7: a state decoded from the journal resumes with its handoff token.
//   - Invariant I8: after CompleteMove or ForceCompleteMove was sent, only a definite answer ends the phase. An
//     unknown outcome repeats the same request.
//   - Invariant I9: staged data is dropped only after a read shows that the move has ended and the owner is alive.
package move
