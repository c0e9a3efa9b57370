package cli

import (
	"slices"
	"testing"
	"time"

	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
)

func TestFollowUsesLongPollsOnlyWhileIdle(t *testing.T) {
	a := serveAnswers(t)
	a.consumed = func(call int) []*nodev1.ConsumedRecord {
		if call < 3 {
			return nil
		}
		return []*nodev1.ConsumedRecord{{Offset: uint64(call)}}
	}
	run(t, "", "consume", "orders", "-g", "g", "--follow", "--max", "2", "--agent", a.address).is(t, codeDone)
	var waits []time.Duration
	for _, req := range a.requests() {
		waits = append(waits, req.(*nodev1.ConsumeRequest).GetWait().AsDuration())
	}
	if want := []time.Duration{consumeWait, idleWait, idleWait, consumeWait}; !slices.Equal(waits, want) {
		t.Errorf("waits %v, want %v", waits, want)
	}
	if got := followWait(&nodev1.ConsumeResponse{Unavailable: []string{"orders/0: no owner"}}); got != consumeWait {
		t.Errorf("wait with an unavailable partition: %s, want %s", got, consumeWait)
	}
}
