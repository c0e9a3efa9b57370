package handoff

// Transition lists the phases that a result can lead to from a phase. Requests and timers (Prepared, Progressed,
// Aborted, Restarted, BytesRead, Ticked, Hinted, GrantSeen, MovedAway, Fence, Registered) have no rows. They may start
// a phase's work, and MovedAway and Fence lead to Redirecting and Fenced from any earlier phase.
type Transition struct {
	From  Phase
	Event string
	// To lists every phase that may follow.
	To []Phase
	// Why is a short explanation for the generated table.
	Why string
}

// Transitions is the table of results. Step ignores a result that has no row for the current phase. Tests check that
// every step follows the table, and generate testdata/transitions.md from it.
var Transitions = []Transition{
	{Marked, "MoveRead", []Phase{Marked, Granting, Revoking, Redirecting, Unmarking},
		"after a hint; a waiting request continues"},
	{Marked, "Failed", []Phase{Marked, Redirecting}, "the read is retried after a back-off"},
	{Granting, "Granted", []Phase{Freezing}, "the grant is committed before the lock"},
	{Granting, "GrantRefused", []Phase{Marked, Redirecting}, "the move may be over: a read follows"},
	{Granting, "Failed", []Phase{Marked, Redirecting}, "unknown; the nonce is kept"},
	{Freezing, "Froze", []Phase{Frozen, Revoking, Redirecting}, "the manifest is sent"},
	{Freezing, "Failed", []Phase{Revoking}, "the grant must not stay live"},
	{Frozen, "MoveRead", []Phase{Frozen, Revoking, Thawing, Redirecting}, "a hint"},
	{Frozen, "Failed", []Phase{Frozen, Revoking, Redirecting}, "the read is retried after a back-off"},
	{Revoking, "Revoked", []Phase{Thawing, Redirecting}, "the handoff can no longer flip (I6)"},
	{Revoking, "MoveRead", []Phase{Thawing, Redirecting}, "it was cancelled, or had flipped (I6)"},
	{Revoking, "Failed", []Phase{Revoking, Redirecting}, "until the answer is definite (I6)"},
	{Thawing, "Succeeded", []Phase{Marked, Unmarking, Redirecting}, "served again"},
	{Thawing, "Failed", []Phase{Thawing, Redirecting}, "retried after a back-off"},
	{Fenced, "MoveRead", []Phase{Thawing, Revoking, Redirecting}, "after the registration (I7)"},
	{Fenced, "Failed", []Phase{Fenced, Redirecting}, "retried after a back-off"},
	{Redirecting, "Succeeded", []Phase{Flipped}, "waits for reclaim or salvage"},
	{Redirecting, "Failed", []Phase{Redirecting}, "retried after a back-off"},
	{Unmarking, "Succeeded", []Phase{Gone, Thawing, Redirecting},
		"done, unless a fence arrived meanwhile"},
	{Unmarking, "Failed", []Phase{Unmarking}, "retried after a back-off"},
}
