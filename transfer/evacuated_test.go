package transfer

import (
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

func TestWaitingCopiesShareOneReadRate(t *testing.T) {
	r := &Reclaimer{Node: Node{Runtime: goroutines{}}, After: func() time.Duration { return 0 }}
	for n := 1; n <= 10_000; n++ {
		r.confirm(Marker{MoveID: cluster.MoveID(n)})
		poll := r.returnPoll()
		if poll < minReturnPoll || float64(n)/poll.Seconds() > returnReadRate+0.01 {
			t.Fatalf("%d copies are each judged every %s", n, poll)
		}
	}
}
