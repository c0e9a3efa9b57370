package cli

import (
	"strings"
	"testing"

	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

func TestRemainingControllers(t *testing.T) {
	controllers := []*planev1.ControllerState{
		{Controller: &planev1.Controller{Name: "a", Address: "10.0.0.1:7400"}},
		{Controller: &planev1.Controller{Name: "local", Address: "127.0.0.1:7400"}},
	}
	for name, c := range map[string]struct {
		id, address, voter string
		named              bool
	}{
		"same name":    {"a", "a.example:7500", "", true},
		"same host":    {"b", "10.0.0.1:7500", "", true},
		"wrong link":   {"b", "10.0.0.1:7500", "x", true},
		"linked":       {"a", "10.0.0.1:7500", "a", false},
		"another host": {"b", "10.0.0.2:7500", "", false},
		"loopback":     {"b", "127.0.0.1:7500", "", false},
		"has left":     {"c", "10.0.0.2:7500", "", true},
	} {
		nodes := []*planev1.Member{{Node: &planev1.Node{NodeId: c.id, Address: c.address, Voter: c.voter}}}
		id := strings.Replace(c.id, "c", "a", 1) // a is decommissioned, and only c remains
		got := remainingControllers([]string{id}, nodes, controllers).String()
		if (got != "") != c.named || c.named && !strings.HasSuffix(got, "controllers remove a\n") {
			t.Errorf("%s: got %q", name, got)
		}
	}
}
