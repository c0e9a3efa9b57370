// Package trigger switches a planted bug on and records that it had an effect. Only the binaries that package
// planted builds call it.
package trigger

import (
	"bytes"
	"os"
	"regexp"
)

const (
	// BugVariable is the environment variable that names the bug to switch on.
	BugVariable = "PLANTED_BUG"
	// FiredVariable is the environment variable that names the file that Fire creates.
	FiredVariable = "PLANTED_FIRED"
)

var activeBug = os.Getenv(BugVariable)

// On reports whether the named bug is switched on.
func On(bug string) bool { return bug == activeBug }

// Fire records that the bug has changed something, and reports whether this is the first time in any process.
func Fire() (first bool) {
	f, err := os.OpenFile(os.Getenv(FiredVariable), os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if os.IsExist(err) {
		return false
	}
	Must(err)
	Must(f.Close())
	return true
}

// Must panics on an error in a bug's own code. Returning it would fail the move, and look like a detection.
func Must(err error) {
	if err != nil {
		panic("planted bug: " + err.Error())
	}
}

// digits matches the inside of a value of the warm scenarios.
var digits = regexp.MustCompile(`[0-9a-f]{64}`)

// Overwrite replaces some digits of the first value after a marker in b, as a stale buffer would. The format around
// the value stays valid. It fires, and reports true, if b has such a value.
func Overwrite(b []byte, marker string) bool {
	_, rest, _ := bytes.Cut(b, []byte(marker))
	value := digits.Find(rest)
	if value == nil {
		return false
	}
	copy(value[16:], "0123456789abcdef0123456789abcdef")
	Fire()
	return true
}

// The markers of the warm scenarios' data.
const (
	// InitialRow begins the keys of some rows that are written before the move.
	InitialRow = "key-0005"
	// RedisWrite is the command of a write during the move, in Redis's replication stream.
	RedisWrite = "\r\nmset\r\n"
)
