package nodeagent

import (
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

func TestRefusalLapsesUnlessTheLeaseWasRenewed(t *testing.T) {
	start := time.Now()
	var r *leaseRefusal
	r = r.followedBy(&cluster.Error{RetryAfter: 9 * time.Second}, start)
	r = r.followedBy(&cluster.Error{RetryAfter: 4 * time.Second}, start.Add(5*time.Second))
	if !r.holds(start.Add(15 * time.Second)) {
		t.Error("the refusal has lapsed between two registrations")
	}
	if r.holds(start.Add(time.Minute)) {
		t.Error("an agent with a new address does not serve without the controllers")
	}
	r = r.followedBy(&cluster.Error{RetryAfter: 9 * time.Second}, start.Add(10*time.Second))
	if !r.holds(start.Add(time.Hour)) {
		t.Error("a clone serves although the holder has renewed its lease")
	}
}
