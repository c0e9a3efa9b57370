package leader

import (
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/copies"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// A node that has not seen a replacement yet must not make the last copy look redundant.
func TestI9ReplacementOverridesAStaleListing(t *testing.T) {
	type outcomes = []cluster.Outcome
	const flipped, forced, cancelled = cluster.OutcomeFlipped, cluster.OutcomeForced, cluster.OutcomeCancelled
	for name, tt := range map[string]struct {
		outcomes outcomes
		want     copies.Kind
	}{
		"no outcome":          {nil, copies.Superseded},
		"moved":               {outcomes{{Source: "a", MoveID: 14, Kind: flipped}}, copies.Superseded},
		"replaced":            {outcomes{{Source: "a", MoveID: 14, Kind: forced}}, copies.Diverged},
		"another node's copy": {outcomes{{Source: "b", MoveID: 14, Kind: forced}}, copies.Superseded},
		"an earlier copy":     {outcomes{{Source: "a", MoveID: 9, Kind: forced}}, copies.Superseded},
		"a later cancellation": {
			outcomes{{Source: "a", MoveID: 14, Kind: forced}, {Source: "a", MoveID: 20, Kind: cancelled}},
			copies.Diverged,
		},
	} {
		k := &planev1.SetAsideCopy{NodeId: "a", Identity: 12, Kind: string(copies.Superseded)}
		correctSuperseded(k, tt.outcomes)
		if copies.Kind(k.GetKind()) != tt.want || k.GetKept() != (tt.want == copies.Diverged) {
			t.Errorf("%s: the copy is listed as %v, want %s", name, k, tt.want)
		}
	}
}
