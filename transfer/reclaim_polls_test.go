package transfer

import (
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

func TestWaitingCopiesShareOneReadRate(t *testing.T) {
	var polls pollSet
	for n := 1; n <= 10_000; n++ {
		poll := polls.add(Marker{MoveID: cluster.MoveID(n)}, returnPoll)
		if poll < returnPoll || float64(n)/poll.Seconds() > maxPollRate+0.01 {
			t.Fatalf("%d copies are each judged every %s", n, poll)
		}
	}
}
