package move

import (
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

func TestDecodeRefusesAnImpossibleState(t *testing.T) {
	encode := func(phase Phase, id cluster.MoveID) []byte {
		b, err := State{Phase: phase, MoveID: id}.Encode()
		must.OK(t, err)
		return b
	}
	for _, phase := range []Phase{Waiting, Done} {
		_, err := Decode(encode(phase, 7))
		must.OK(t, err)
	}
	for name, b := range map[string][]byte{
		"no phase":      encode(Waiting-1, 7),
		"unknown phase": encode(Done+1, 7),
		"no move":       encode(Waiting, 0),
		"newer format":  append([]byte{FormatVersion + 1}, encode(Waiting, 7)[1:]...),
	} {
		if _, err := Decode(b); cluster.ReasonOf(err) != cluster.ReasonCorrupt {
			t.Errorf("%s: got %v, want CORRUPT", name, err)
		}
	}
}
