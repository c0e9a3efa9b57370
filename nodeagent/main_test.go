package nodeagent

import (
	"testing"

	"go.uber.org/goleak"
)

// TestMain fails the run if any goroutine leaks.
func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }
