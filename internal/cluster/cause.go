package cluster

import (
	"time"
)

// Cause tells apart the retryable conditions that share ReasonNoLeader. Its values appear in the API.
type Cause string

// The causes. Only the first four concern consensus.
const (
	CauseNoQuorum          Cause = "no_quorum"          // the controllers cannot elect or confirm a leader
	CauseLeaderChanged     Cause = "leader_changed"     // leadership moved during the request
	CauseLeaderUnreachable Cause = "leader_unreachable" // the request could not be delivered to the leader
	CauseEtcdUnavailable   Cause = "etcd_unavailable"   // the etcd cluster that holds the log cannot be used
	CauseBusy              Cause = "busy"               // the request timed out waiting for earlier ones
	CauseStarting          Cause = "starting"           // the daemon has not finished starting or registering
	CauseStopping          Cause = "stopping"           // the daemon is shutting down
	CauseDiskFull          Cause = "disk_full"          // the daemon is waiting for free disk space
	CauseMetadataPending   Cause = "metadata_pending"   // the agent has not received the topic or assignment yet
	CauseOwnerUnavailable  Cause = "owner_unavailable"  // the partition's owner is dead or does not respond
	CauseLeaseExpired      Cause = "lease_expired"      // the owner's lease expired before it could acknowledge
	CauseMoveEnding        Cause = "move_ending"        // the move is being completed or cancelled
)

// CauseDrained is the only cause of a ReasonBlocked error. A drained agent refuses records that other agents accept.
const CauseDrained Cause = "drained"

// Unavailable returns a ReasonNoLeader error: the condition is temporary and the request may be retried.
func Unavailable(cause Cause, format string, args ...any) *Error {
	e := Errorf(ReasonNoLeader, format, args...)
	e.Cause = cause
	return e
}

// RetryIn sets RetryAfter and returns e.
func (e *Error) RetryIn(d time.Duration) *Error {
	e.RetryAfter = d
	return e
}
