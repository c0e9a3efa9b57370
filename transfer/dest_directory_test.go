package transfer_test

import (
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
	"github.com/naradctl/naradctl-plane/test/rig/eventually"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

func TestAnOlderDestinationCannotBeginAMoveToADirectory(t *testing.T) {
	r := newWarmRig(t)
	r.dst.blocked.Store(true) // the test makes the destination's calls itself
	r.p.must(&storagev1.RaiseLevel{Level: 4})
	for _, n := range []*node{r.a, r.b} {
		n.start()
		incarnation, _ := n.session()
		r.p.must(&storagev1.SetNodeStores{
			NodeId: string(n.id), Incarnation: uint64(incarnation),
			Stores: fsm.StoreRecords([]cluster.NodeStore{{Name: "lines", Fits: "1"}}),
		})
	}
	topic := r.p.must(&storagev1.CreateTopic{
		Name: "t", Store: "lines", Owners: []string{"a"}, Directory: "/srv/db",
		Adopted: &storagev1.AdoptedRecord{NodeId: "a", Directory: "/srv/db"},
	}).Value
	id := cluster.PartitionID{Topic: cluster.TopicID(topic)}
	eventually.Holds(t, "open", func() bool { return r.p.assignment(id).Opened })
	req := &nodev1.BeginRequest{
		Move: &nodev1.MoveRef{TopicId: topic, MoveId: uint64(r.p.setTarget(id, "b"))}, Destination: "b",
		FullMetadata: true,
	}
	_, err := r.a.source.Begin(t.Context(), req)
	if cluster.ReasonOf(err) != cluster.ReasonBlocked || !strings.Contains(err.Error(), "upgrade it") {
		t.Errorf("an older destination gets %v", err)
	}
	req.HonorsDirectory = true
	_, err = r.a.source.Begin(t.Context(), req)
	must.OK(t, err)
}
