package cluster

import "strings"

// HaltedMarker occurs in the last error of a move that only an operator's retry resumes. Versions before 0.8 report and
// recognize a halt in no other way, so it never changes.
const HaltedMarker = "halted to avoid"

// Halted reports whether a blocked move needs an operator's retry, even after the cause is fixed.
func (p MoveProgress) Halted() bool {
	return p.Remedy.Action == RetryMove || p.Remedy.Action == RescueFiles || strings.Contains(p.LastError, HaltedMarker)
}
