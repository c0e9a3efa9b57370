package backend

import (
	"errors"
	"testing"

	"github.com/naradctl/naradctl-plane/consensus"
)

// A proposal fails once an entry of a later term is applied, because its own entry can no longer commit.
func TestLaterTermFailsPendingProposals(t *testing.T) {
	for name, passed := range map[string]bool{"before the proposal is written": true, "after": false} {
		l, ps := NewLife(), NewProposals[int]()
		later := func() { ps.Applied(1, 5, 1, nil, nil) }
		_, _, err := ps.Await(t.Context(), &l, func(p *Proposal[int]) error {
			if passed {
				later()
			}
			ps.Expect(p, 2, 4)
			if !passed {
				later()
			}
			return nil
		})
		if !errors.Is(err, consensus.ErrNotLeader) {
			t.Errorf("%s: %v", name, err)
		}
	}
}
