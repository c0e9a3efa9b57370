package transfer_test

import (
	"sync"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
	"github.com/naradctl/naradctl-plane/test/rig/eventually"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// The source is forgotten while the destination's flip is unanswered, and the partition is recreated on that very
// destination. It owns the partition and finds no outcome, as after a flip. It must still roll back its copy, which
// may lack records whose offsets would then be assigned twice without notice.
func TestI5RecreationIsNotAFlip(t *testing.T) {
	for _, restart := range []bool{false, true} {
		p, a, b, id := pair(t)
		fill(t, a, id, "r", 30, 100)
		flipping := make(chan struct{})
		reached := sync.OnceFunc(func() { close(flipping) })
		p.cut(func(_ cluster.NodeID, method string, _ bool) bool {
			if method == "CompleteMove" {
				reached()
			}
			return method == "CompleteMove" || method == "RevokeHandoff"
		})
		p.setTarget(id, "b")
		<-flipping
		inc, _ := a.session()
		a.kill()
		p.markDead("a", inc)
		p.must(&storagev1.ForgetNode{NodeId: "a", Incarnation: uint64(inc), Replacements: []*storagev1.Replacement{
			{Partition: ref(id), Owner: "b", ExpectEpoch: uint64(p.assignment(id).Epoch)},
		}})
		if restart {
			b.restart()
		}
		p.setFault(nil)
		eventually.Holds(t, "the move has ended", func() bool { return !b.mover.Busy(id) })
		for _, c := range b.copies() {
			if c.Place == store.Active {
				t.Errorf("restart %t: the copy of the cancelled move became the partition: %+v", restart, c)
			}
		}
	}
}
