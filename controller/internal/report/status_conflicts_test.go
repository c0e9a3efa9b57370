package report

import (
	"fmt"
	"testing"

	"github.com/naradctl/naradctl-plane/consensus"
)

func TestCommandForACloneNeverStopsAMember(t *testing.T) {
	st := consensus.Status{Members: []consensus.MemberStatus{
		{Member: consensus.Member{Name: "c1", Address: "host-1:7400"}},
		{Member: consensus.Member{Name: "c2", Address: "host-2:7400"}},
	}}
	for address, want := range map[string]string{
		"host-9:7400":    "ssh host-9 systemctl disable --now naradctl-plane-controller",
		"host-1:7400":    "",
		"host-2:7401":    "",
		"127.0.0.9:7400": "",
	} {
		if got := fmt.Sprint(disableCloneCommand(st, consensus.Clone{Name: "c1", Address: address})); got != want {
			t.Errorf("a clone at %s: %q, want %q", address, got, want)
		}
	}
}
