// Package need declares what a test requires beyond Go. A test whose requirement is not met is skipped with the
// reason, except in the full suite, where it fails. The package installs nothing; `make need` does.
package need

import (
	"errors"
	"flag"
	"os"
	"os/exec"
	"testing"
)

// FullSuiteVariable is the environment variable that selects the full suite. The Makefile sets it.
const FullSuiteVariable = "NARADCTL_TEST_ALL"

// FullSuite reports whether the full suite is running.
func FullSuite() bool { return os.Getenv(FullSuiteVariable) != "" }

// SlowTestsRun reports whether slow tests run, as they do in the full suite and when -run selects tests. The flags
// must have been parsed.
func SlowTestsRun() bool {
	run := flag.Lookup("test.run")
	return FullSuite() || run != nil && run.Value.String() != ""
}

// Slow marks a test that takes too long for `make test`.
func Slow(t testing.TB) {
	t.Helper()
	if !SlowTestsRun() {
		t.Skip("slow: select it with -run, or run `make test-all`")
	}
}

// Programs requires programs on PATH.
func Programs(t testing.TB, names ...string) {
	t.Helper()
	for _, name := range names {
		_, err := exec.LookPath(name)
		Available(t, name+" (`make need` installs it)", err)
	}
}

// Available requires something that the test has tried to get, such as a mount. err is the result of that attempt.
func Available(t testing.TB, what string, err error) {
	t.Helper()
	switch {
	case err == nil:
	case FullSuite():
		t.Fatalf("the full suite needs %s: %v", what, err)
	default:
		t.Skipf("needs %s: %v", what, err)
	}
}

// BirthTime requires a file's birth time, in Unix nanoseconds, to be known.
func BirthTime(t testing.TB, born int64) {
	t.Helper()
	if born == 0 {
		Available(t, "a file system with birth times", errors.ErrUnsupported)
	}
}
