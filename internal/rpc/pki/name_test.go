package pki

import (
	"strings"
	"testing"
)

func TestValidName(t *testing.T) {
	for name, want := range map[string]bool{
		"node-1": true, strings.Repeat("é", 64): true, strings.Repeat("é", 65): false, "": false, "../a": false,
	} {
		if got := validName(name); got != want {
			t.Errorf("validName(%q) is %t", name, got)
		}
	}
}
