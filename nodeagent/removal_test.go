package nodeagent

import (
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// "No such node" may come from a state that has lost the node's moves. A drained node must not leave permanently while
// it holds a copy whose move is not known to have delivered all records.
func TestI9MarkedCopyPreventsRemoval(t *testing.T) {
	c := startController(t)
	a := c.agent(t, "n1")
	p := pid(c.createTopic(t, "orders", 1).ID, 0)
	a.append(t, p, "1")
	if !a.empty() {
		t.Fatal("the disk is not empty although no move has begun")
	}
	// The destination is down, so the move stays current and its marker is left alone.
	c.agent(t, "n2").stop()
	started, err := c.Moves.StartMove(t.Context(), &planev1.StartMoveRequest{Topic: "orders", To: "n2"})
	must.OK(t, err)
	_, err = a.source.Begin(t.Context(), &nodev1.BeginRequest{
		Move:        &nodev1.MoveRef{TopicId: uint64(p.Topic), MoveId: started.GetAssignment().GetMoveId()},
		Destination: "n2",
	})
	must.OK(t, err)
	marker := a.source.MarkersOf(p)[0]
	for audit, empty := range map[cluster.AuditState]bool{
		cluster.AuditPending: false, cluster.AuditFailed: false, cluster.AuditPassed: true,
	} {
		marker.Audit = audit
		must.OK(t, a.source.Update(marker))
		if a.empty() != empty {
			t.Errorf("audit %v: empty is %t", audit, !empty)
		}
	}
}

type diskOfSize struct {
	vfs.FS
	total uint64
}

func (d diskOfSize) GetDiskUsage(string) (vfs.DiskUsage, error) {
	if d.total == 0 {
		return vfs.DiskUsage{}, errors.ErrUnsupported
	}
	return vfs.DiskUsage{TotalBytes: d.total}, nil
}

func TestWriteAheadLogsFitASmallDisk(t *testing.T) {
	for total, want := range map[uint64]uint64{
		0: 16 << 20, 16 << 20: 512 << 10, 128 << 20: 1 << 20, 1 << 40: 16 << 20,
	} {
		if got := memTableSize(diskOfSize{total: total}, ""); got != want {
			t.Errorf("disk of %d bytes: %d, want %d", total, got, want)
		}
	}
}
