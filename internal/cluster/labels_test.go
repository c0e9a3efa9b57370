package cluster

import (
	"strings"
	"testing"
)

func TestConstraintsMatch(t *testing.T) {
	n := Node{Zone: "a", AgentLabels: "disk=hdd,rack=r7", Labels: "disk=nvme"}
	for text, want := range map[string]bool{
		"": true, " rack = r7, disk==nvme,": true, "disk=hdd": false, "disk=nvm": false, "disk!=nvme": false,
		"gpu!=yes": true, "gpu=yes": false, "zone=a": true, "disk=nvme,zone!=a": false,
	} {
		c, err := ParseConstraints(text)
		if got := c.Match(n.EffectiveLabels(), n.Zone); err != nil || got != want {
			t.Errorf("%q: got %t, %v; want %t", text, got, err, want)
		}
	}
}

func wantInvalid(t *testing.T, input string, err error, cause string) {
	t.Helper()
	if ReasonOf(err) != ReasonInvalid || !strings.Contains(err.Error(), cause) {
		t.Errorf("%q: got %v, want an error with %q", input, err, cause)
	}
}

func TestInvalidLabelsAndConstraintsNameTheCause(t *testing.T) {
	for text, cause := range map[string]string{
		"nvme": "KEY=VALUE", "disk=": "invalid value", "size>=3": "invalid key", "a=b c=d": "invalid value",
		"a=b,a=c": "no node can satisfy", "a=b,a!=b": "no node can satisfy",
	} {
		_, err := ParseConstraints(text)
		wantInvalid(t, text, err, cause)
	}
	for text, cause := range map[string]string{
		"nvme": "KEY=VALUE", "a!=b": "invalid key", "zone=a": "--zone", "a=b,a=c": "two values",
		"a=" + strings.Repeat("x", 64): "1 to 63",
	} {
		_, err := ParseLabels(text)
		wantInvalid(t, text, err, cause)
	}
}

// Canonical forms parse to themselves, and labels satisfy the constraints with the same text.
func FuzzLabelsAndConstraints(f *testing.F) {
	f.Add("b = 2, a=1")
	f.Add("zone!=a,disk==nvme")
	f.Fuzz(func(t *testing.T, text string) {
		if c, err := ParseConstraints(text); err == nil {
			if again, err := ParseConstraints(string(c)); err != nil || again != c {
				t.Fatalf("%q became %q, %v", c, again, err)
			}
		}
		if l, err := ParseLabels(text); err == nil && (LabelsOf(l.Map()) != l || !Constraints(l).Match(l, "")) {
			t.Fatalf("%q is not canonical", l)
		}
	})
}
