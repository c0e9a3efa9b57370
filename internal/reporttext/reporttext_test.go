package reporttext

import (
	"strings"
	"testing"
)

func TestRenewCommandRepeatsOnlyNamesThatCanBeIssued(t *testing.T) {
	for name, repeated := range map[string]bool{
		"node-1": true, strings.Repeat("é", 64): true, strings.Repeat("é", 65): false, "two words": false,
	} {
		if got := RenewCommand(name).String(); strings.Contains(got, name) != repeated {
			t.Errorf("the command for %q is %s", name, got)
		}
	}
}
