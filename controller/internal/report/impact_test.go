package report

import (
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// A name after "partitions of" would read as a part of that count.
func TestCountsComeAfterNames(t *testing.T) {
	topics := map[cluster.TopicID]cluster.Topic{
		1: {Name: "orders", Partitions: 10}, 2: {Name: "payments", Partitions: 4},
		3: {Name: "cache", Partitions: 3, Store: "redis"},
	}
	got, hasService := clause(topics, map[cluster.TopicID][]uint32{1: {0, 1}, 2: {2}, 3: {0, 1}}, down)
	const want = "payments/2, 2 of 3 partitions of cache and 2 of 10 partitions of orders are down"
	if got != want || !hasService {
		t.Errorf("got %q (with a service: %t), want %q", got, hasService, want)
	}
}
