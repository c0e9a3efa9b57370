package dataplane

import (
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// aheadLog has a group whose position is beyond the high watermark.
type aheadLog struct{ Log }

func (aheadLog) HWM() cluster.Offset { return 3 }
func (aheadLog) Use(string) bool     { return true }
func (aheadLog) Position(string) (cluster.Offset, cluster.OffsetRanges, bool) {
	return 5, cluster.OffsetRanges{{From: 7, To: 9}}, true
}

// A position beyond the high watermark would skip the next records written.
func TestI4GroupPositionIsClampedToHWM(t *testing.T) {
	o := &ownedPartition{log: aheadLog{}, now: time.Now}
	o.mu.groups = map[string]*group{}
	g, err := o.group("g", false, DefaultConfig())
	if err != nil {
		t.Fatal(err)
	}
	if from, _ := g.mu.res.unread(); from != 3 || len(g.mu.res.acked) > 0 {
		t.Errorf("the next offset is %d, with %v acknowledged; want 3 and nothing",
			from, g.mu.res.acked)
	}
}
