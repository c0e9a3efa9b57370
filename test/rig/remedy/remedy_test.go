package remedy

import (
	"strings"
	"testing"

	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"

	"github.com/naradctl/naradctl-plane/test/rig/must"
)

func TestOnlyRemediesPass(t *testing.T) {
	for _, tc := range []struct {
		cause, next string
		passes      bool
	}{
		{"owner_dead", "ssh db-2 systemctl restart naradctl-plane-agent", true},
		{"owner_dead", "naradctl-plane cluster members forget a --accept-loss", true},
		{"owner_dead", "naradctl-plane cluster members forget a --dry-run", false},
		{"owner_dead", "naradctl-plane cluster members", false},
		{"owner_dead", "ssh db-2 systemctl status naradctl-plane-agent", false},
		{"owner_dead", "", false},
		{"no_leader", "naradctl-plane controller --help", false},
		{"no_space", "naradctl-plane cluster plan --add 1", false},
		{"unreachable", "", true},
		{"unreachable", "naradctl-plane cluster members", false},
		{"a_new_cause", "naradctl-plane cluster a-new-command", false},
	} {
		if err := Check(&planev1.StatusFinding{Cause: tc.cause, NextCommand: tc.next}); (err == nil) != tc.passes {
			t.Errorf("%s with %q: %v", tc.cause, tc.next, err)
		}
	}
}

func TestCoverageNamesRemediesThatWereNotFollowed(t *testing.T) {
	must.OK(t, Followed("damaged")) // before the recording
	followed, err := Record(func() { must.OK(t, Followed("paused")) })
	must.OK(t, err)
	must.OK(t, CheckCoverage([]string{"paused"}, followed))
	err = CheckCoverage([]string{"pinned", "paused", "damaged", "pinned"}, followed)
	if err == nil || !strings.HasSuffix(err.Error(), "for damaged, pinned") {
		t.Errorf("got %v, want damaged and pinned", err)
	}
	if CheckCoverage(nil, followed) == nil {
		t.Error("a run that required no remedy passes")
	}
}
