package drain

import (
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/consensus"
)

func TestVoterGuard(t *testing.T) {
	members := func(active ...bool) []consensus.MemberStatus {
		var out []consensus.MemberStatus
		for i, a := range active {
			out = append(out, consensus.MemberStatus{Active: a, Member: consensus.Member{
				ID: consensus.ID(i + 1), Name: string(rune('a' + i)), Role: consensus.Voter,
			}})
		}
		return out
	}
	for _, c := range []struct {
		name   string
		in     []consensus.MemberStatus
		remove []consensus.ID
		min    uint32
		force  bool
		want   string
	}{
		{"four to three", members(true, true, true, true), []consensus.ID{4}, 3, false, ""},
		{"three to two", members(true, true, true), []consensus.ID{3}, 3, false,
			"min_voters=3, voters=3, removing c leaves 2"},
		{"three to two by force", members(true, true, true), []consensus.ID{3}, 3, true, ""},
		{"two at once", members(true, true, true, true), []consensus.ID{3, 4}, 3, false,
			"min_voters=3, voters=4, removing c, d leaves 2"},
		{"the last one, by force", members(true), []consensus.ID{1}, 1, true, "leaves none"},
		{"a living one of five with two away", members(true, true, true, false, false), []consensus.ID{3}, 3, false,
			"no majority"},
		{"by force neither", members(true, true, true, false, false), []consensus.ID{3}, 3, true, "no majority"},
		{"a dead one of five with two away", members(true, true, true, false, false), []consensus.ID{5}, 3, false, ""},
		{"nobody", members(true), nil, 3, false, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			remove := map[consensus.ID]bool{}
			for _, id := range c.remove {
				remove[id] = true
			}
			err := CheckVoters(consensus.Status{Members: c.in, Self: 1}, remove, c.min, c.force)
			if (err == nil) != (c.want == "") || (err != nil && !strings.Contains(err.Message, c.want)) {
				t.Fatalf("got %v, want %q", err, c.want)
			}
		})
	}
}
