package move

import (
	"fmt"
	"hash/fnv"
	"regexp"
	"slices"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// A move halts when another attempt would probably repeat an expensive failure. Only an operator's retry resumes it.

const (
	// MaxOutages is how many failed attempts may stop a service before the move halts.
	MaxOutages = 2
	// maxStandbyErrors is how many different failures of a standby halt a move, in case no two errors are alike.
	maxStandbyErrors = 5
	// maxReadErrors is how many attempts may fail to read a file on the source before the move halts.
	maxReadErrors = 2
	// standbyHealthy is how long a held move must have been ready before its standby's failures and its read errors
	// are forgotten.
	standbyHealthy = 10 * time.Minute
)

func (s State) halted() bool {
	return s.Outages >= MaxOutages || s.StandbyCause != "" || s.ReadErrors >= maxReadErrors
}

// haltReason returns the cause and the remedy of a halted move.
func (s State) haltReason() (string, cluster.Action) {
	cause, avoids, remedy := s.OutageCause, "more downtime", cluster.RetryMove
	switch {
	case s.ReadErrors >= maxReadErrors:
		cause, avoids, remedy = s.ReadCause, "more reads of a failing disk", cluster.RescueFiles
	case s.StandbyCause != "":
		cause, avoids = s.StandbyCause, "repeating the initial copy"
	}
	return fmt.Sprintf("%s; %s %s", cause, cluster.HaltedMarker, avoids), remedy
}

// resume lets a halted move continue until it fails in the same way again.
func (c *stepper) resume() {
	s := &c.s
	s.Outages, s.StandbyCause = min(s.Outages, MaxOutages-1), ""
	s.ReadErrors = min(s.ReadErrors, maxReadErrors-1)
	s.Failures, s.Blocked = 0, false
	c.emit(Save)
}

// countOutage journals a failed attempt that stopped a service.
func (c *stepper) countOutage(cause string) {
	c.s.Outages++
	c.s.OutageCause = cluster.Excerpt(cause)
	c.emit(Save)
}

// countReadError journals an attempt in which the source could not read one of the service's files.
func (c *stepper) countReadError(cause string) {
	c.s.ReadErrors++
	c.s.ReadCause = cluster.Excerpt(cause)
	c.emit(Save)
}

// countStandbyFailure journals a failure of the standby, and halts the move if it has occurred before.
func (c *stepper) countStandbyFailure(cause string) {
	s, id := &c.s, fingerprint(cause)
	if slices.Contains(s.StandbyErrors, id) || len(s.StandbyErrors) >= maxStandbyErrors-1 {
		s.StandbyCause = cluster.Excerpt(cause)
	} else {
		s.StandbyErrors = append(slices.Clip(s.StandbyErrors), id) // earlier states share the array
	}
	c.emit(Save)
}

// variable matches what differs between two occurrences of an error: an LSN, or words with digits and the punctuation
// between them, such as process IDs, times, durations and sizes.
var variable = regexp.MustCompile(`\b[0-9A-F]+/[0-9A-F]+\b|\w*\d\w*([.,:+-]\w*\d\w*)*`)

// fingerprint identifies an error regardless of its variable parts.
func fingerprint(message string) uint64 {
	h := fnv.New64a()
	_, _ = h.Write([]byte(variable.ReplaceAllString(message, "#"))) // never fails
	return h.Sum64()
}
