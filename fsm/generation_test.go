package fsm

import (
	"testing"

	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
)

func TestGenerationsOnlyRiseAndCreateNoRevision(t *testing.T) {
	s := scripted(t, "register id=agent-1 store=s1 inc=2")
	do(t, s.m, Command(&storagev1.RaiseLevel{Level: uint32(GenerationLevel)}))
	for _, c := range []struct{ incarnation, generation, want uint64 }{{2, 7, 7}, {2, 5, 7}, {1, 9, 7}, {2, 8, 8}} {
		res := do(t, s.m, Command(&storagev1.RecordGenerations{Nodes: []*storagev1.NodeGeneration{
			{NodeId: "unknown", Generation: 1},
			{NodeId: "agent-1", Incarnation: c.incarnation, Generation: c.generation},
		}}))
		s.m.Read(func(r Reader) {
			if got := r.Generation("agent-1"); got != c.want || r.Generation("unknown") != 0 || res.Changed {
				t.Errorf("%+v: the generation is %d, and the result %+v", c, got, res)
			}
		})
	}
}
