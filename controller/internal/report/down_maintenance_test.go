package report

import (
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/health"
)

func TestStatusPromisesNoRetryDuringMaintenance(t *testing.T) {
	for _, cause := range []health.Cause{health.OpenFailed, health.ServiceDown} {
		for _, action := range []health.Action{"", health.StartService, health.Recreate} {
			for _, diskFull := range []bool{false, true} {
				s := newScene()
				if s.Nodes[1].Maintenance = true; diskFull {
					s.fillDisk()
				}
				s.problem(cause, "exit status 1", action, shop)
				text := Status(s.StatusInput).String()
				if strings.Contains(text, "agent retries") || strings.Contains(text, "agent restarts") ||
					strings.Contains(text, "store restart shop/0") != (action == health.StartService) {
					t.Errorf("%s with the remedy %q: %s", cause, action, text)
				}
			}
		}
	}
}
