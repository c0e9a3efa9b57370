package plan

import (
	"strings"
	"testing"
)

func TestOnlyComposeWidensTheSandbox(t *testing.T) {
	for store, want := range map[string]bool{
		"compose=compose": true, "apps=compose?socket=/s": true, "compose=exec:/compose": false,
	} {
		if got := composePaths([]string{"redis=redis", store}); strings.Contains(got, "-/srv -/opt") != want {
			t.Errorf("%s: got %q", store, got)
		}
	}
}
