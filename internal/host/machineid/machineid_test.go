package machineid

import (
	"strings"
	"testing"
)

func TestOnlyAValidIDIdentifiesAMachine(t *testing.T) {
	for _, text := range []string{"", "\n", "uninitialized\n", "0123"} {
		if got := derive(text); got != "" {
			t.Errorf("derive(%q) = %q, want no ID", text, got)
		}
	}
	a, b := strings.Repeat("ab", 16), strings.Repeat("cd", 16)
	if got := derive(a + "\n"); got == "" || got == a || got == derive(b) || got != derive(a) {
		t.Errorf("derive(%q) = %q, want a stable hash that differs between machines", a, got)
	}
}
