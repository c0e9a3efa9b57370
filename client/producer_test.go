package client

import (
	"slices"
	"testing"

	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
)

func TestAFlipDoesNotSplitTheRecordsOfAKey(t *testing.T) {
	var batch []*Sent
	for _, key := range []string{"a", "b", "a", "b"} {
		batch = append(batch, &Sent{record: &nodev1.ProduceRecord{Key: []byte(key)}})
	}
	owner := "old"
	parts, err := groupByNode(batch, func(*nodev1.ProduceRecord) (node string, _ error) {
		node, owner = owner, "new"
		return node, nil
	})
	if err != nil || !slices.Equal(parts["old"], []*Sent{batch[0], batch[2]}) ||
		!slices.Equal(parts["new"], []*Sent{batch[1], batch[3]}) {
		t.Errorf("got %v and %v for %v", parts, err, batch)
	}
}
