package transfer

import (
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

func TestUnusableMarkerIsRefused(t *testing.T) {
	encode := func(topic cluster.TopicID, id cluster.MoveID) []byte {
		b, err := Marker{Partition: cluster.PartitionID{Topic: topic}, MoveID: id}.encode()
		must.OK(t, err)
		return b
	}
	for name, b := range map[string][]byte{
		"no topic":     encode(0, 9),
		"no move":      encode(3, 0),
		"newer format": append([]byte{markerVersion + 1}, encode(3, 9)[1:]...),
	} {
		if _, err := decodeMarker(b); cluster.ReasonOf(err) != cluster.ReasonCorrupt {
			t.Errorf("%s: got %v, want CORRUPT", name, err)
		}
	}
}
