// Package faults holds named fault points: places where a test makes the process die, wait or see an
// error. They exist only in binaries built with the tag "faults"; otherwise Hit is an empty function and
// Handler is nil.
//
// A point is named component.step, such as "handoff.granted". Names are the constants below; a test lists every name,
// so a point that is removed from the code fails that test.
package faults

// EnvPatient names the environment variable that makes Timeout return at least a minute. A test sets it if a loaded
// machine must not cut short a step that the product may skip.
const EnvPatient = "FAULTS_PATIENT"

// Event identifies the fault point that was reached, and the partition and move concerned.
type Event struct {
	Point   string `json:"point"`
	TopicID uint64 `json:"topic_id,omitempty"`
	Index   uint32 `json:"index"`
	MoveID  uint64 `json:"move_id,omitempty"`
	Handoff uint32 `json:"handoff,omitempty"`
}

// Arm describes a fault to inject.
type Arm struct {
	// Point is one of Points.
	Point string `json:"point"`
	// Action is "kill" (record, then SIGKILL the own process), "block" (wait until disarmed) or
	// "error" (Hit returns an error).
	Action string `json:"action"`
	// TopicID, when not zero, restricts the fault to one topic; Index, when set as well, to one partition.
	TopicID uint64  `json:"topic_id,omitempty"`
	Index   *uint32 `json:"index,omitempty"`
	// Times limits how often the fault triggers. Zero means once.
	Times int `json:"times,omitempty"`
	// Record names a file to which the event is written and synced before the action.
	Record string `json:"record,omitempty"`
}

// The fault points, in protocol order for each role. Each comment describes the state at that point: the steps that it
// names are complete, and no later step has begun.
const (
	MoveBegun         = "move.begun"          // destination: Begin was answered and journaled
	MoveFileStaged    = "move.file_staged"    // destination: during catch-up, after a file's bytes were staged
	MoveSealedSynced  = "move.sealed_synced"  // destination: sealed segments synced and compared
	MoveConverged     = "move.converged"      // destination: before PrepareHandoff is sent
	MoveFrozen        = "move.frozen"         // destination: the final manifest arrived and is journaled
	MoveTailStaged    = "move.tail_staged"    // destination: the tail is staged
	MoveVerified      = "move.verified"       // destination: synced and verified
	MoveInstalled     = "move.installed"      // destination: renamed and synced, before CompleteMove
	MoveFlipReply     = "move.flip_reply"     // destination: CompleteMove was answered; an error here is a lost reply
	MoveFlipped       = "move.flipped"        // destination: the flip is journaled, before opening
	MoveOpened        = "move.opened"         // destination: opened, before ReportOpened
	MoveReported      = "move.reported"       // destination: ReportOpened was answered
	MoveForceReply    = "move.force_reply"    // destination: ForceCompleteMove was answered; an error is a lost reply
	HandoffMarked     = "handoff.marked"      // source: the outbound marker is durable, Begin not answered
	HandoffGranted    = "handoff.granted"     // source: GrantHandoff is committed, nothing frozen
	HandoffFrozen     = "handoff.frozen"      // source: frozen, the final manifest not yet sent
	HandoffExpired    = "handoff.expired"     // source: the TTL passed, RevokeHandoff not yet sent
	HandoffRevoked    = "handoff.revoked"     // source: RevokeHandoff was answered, not thawed
	HandoffThawed     = "handoff.thawed"      // source: thawed
	AuditStarting     = "audit.starting"      // source: before a step of an audit
	AuditAdvanced     = "audit.advanced"      // source: a step of a log's audit is journaled, more follow
	ReclaimConfirmed  = "reclaim.confirmed"   // source: the linearizable read permits deletion, nothing deleted
	ReclaimDeleted    = "reclaim.deleted"     // source: deleted, ReportReclaimed not sent
	SalvageQuarantine = "salvage.quarantined" // source: the copy is in quarantine, nothing re-produced
	SalvageProduced   = "salvage.produced"    // source: re-produced, not reported
	AppendWritten     = "append.written"      // owner: written, not synced
	AppendSynced      = "append.synced"       // owner: synced, lease not checked, not acknowledged
	IngressSynced     = "ingress.synced"      // any agent: accepted durably, not acknowledged
	LeaderFlipAsked   = "leader.flip_asked"   // leader: CompleteMove has arrived, nothing is proposed
	LeaderFlipApplied = "leader.flip_applied" // leader: a flip is applied, not answered
	LeaderPlanned     = "leader.planned"      // leader: a plan is made, nothing proposed
	LeaderProposed    = "leader.proposed"     // leader: a target is committed
)

// Points returns the names of all fault points.
func Points() []string {
	return []string{
		MoveBegun, MoveFileStaged, MoveSealedSynced, MoveConverged, MoveFrozen, MoveTailStaged,
		MoveVerified, MoveInstalled, MoveFlipReply, MoveFlipped, MoveOpened, MoveReported,
		MoveForceReply, HandoffMarked, HandoffGranted, HandoffFrozen, HandoffExpired, HandoffRevoked,
		HandoffThawed, ReclaimConfirmed, ReclaimDeleted, SalvageQuarantine, SalvageProduced,
		AuditStarting, AuditAdvanced,
		AppendWritten, AppendSynced, IngressSynced, LeaderFlipAsked, LeaderFlipApplied, LeaderPlanned, LeaderProposed,
	}
}
