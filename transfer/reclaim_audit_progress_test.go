package transfer

import (
	"errors"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

func TestOnlyARefusalOutlivesItsOwner(t *testing.T) {
	for answer, stays := range map[error]bool{ErrOwnerUnreachable: false, errors.New("it has no copy"): true} {
		var audits auditTable
		var m Marker
		audits.observe(m, nil, &cluster.Node{ID: "b"})
		audits.answered(m, 0, answer)
		if audits.observe(m, nil, &cluster.Node{ID: "b"}); audits.get(m).stalled(auditPatience) == "" {
			t.Errorf("%v: no stall under the same owner", answer)
		}
		audits.observe(m, nil, &cluster.Node{ID: "c"})
		if got := audits.get(m).stalled(auditPatience); (got != "") != stays {
			t.Errorf("%v: the stall under the next owner is %q", answer, got)
		}
	}
}

func TestUnansweredCallIsADelayButNoStall(t *testing.T) {
	var audits auditTable
	var m Marker
	done := audits.asking(m, "b", 0)
	p := audits.get(m)
	if p.delay(checkPatience-1) != "" || p.delay(checkPatience) == "" || p.stalled(auditPatience) != "" {
		t.Errorf("during the call: %+v", p)
	}
	if done(); len(audits.progress) > 0 {
		t.Errorf("after the call: %+v", audits.progress)
	}
}
