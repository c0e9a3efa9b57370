package fsm

import (
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
)

// ForgetNode recreates partitions only if their owner is dead in the incarnation that the operator saw, and if they
// have not changed since. A live owner would still be acknowledging writes.
func TestI1OnlyDeadNodesAreForgotten(t *testing.T) {
	s := scripted(t, "register id=a store=sa inc=5", "register id=b store=sb inc=5", "create name=t owners=a",
		"opened p=t/0 node=a epoch=1")
	topic := s.topic("t")
	forget := func(inc, epoch uint64) cluster.Reason {
		return cluster.ReasonOf(do(t, s.m, Command(&storagev1.ForgetNode{
			NodeId: "a", Incarnation: inc,
			Replacements: []*storagev1.Replacement{
				{Partition: &storagev1.PartitionRef{TopicId: topic}, ExpectEpoch: epoch, Owner: "b"},
			},
		})).Err)
	}
	if r := forget(5, 1); r != cluster.ReasonBlocked {
		t.Errorf("a live node was forgotten: %v", r)
	}
	s.is(topic, "a")
	s.run("dead id=a inc=5")
	if r := forget(4, 1); r != cluster.ReasonStaleIncarnation {
		t.Errorf("the wrong incarnation was accepted: %v", r)
	}
	if r := forget(5, 9); r != cluster.ReasonStaleEpoch {
		t.Errorf("a stale epoch was accepted: %v", r)
	}
	s.is(topic, "a")
	if r := forget(5, 1); r != 0 {
		t.Errorf("a dead node is not forgotten: %v", r)
	}
	s.is(topic, "b")
}

// ReplacePartition requires that the owner is dead in the incarnation that the operator saw, or that the owner itself
// gets the replacement.
func TestI1OnlyALostServiceIsReplaced(t *testing.T) {
	s := scripted(t, "register id=a store=sa inc=5", "register id=b store=sb inc=5", "register id=c store=sc inc=5",
		"create name=log owners=a")
	for _, id := range []string{"a", "b"} {
		do(t, s.m, Command(&storagev1.SetNodeStores{
			NodeId: id, Incarnation: 5, Stores: []*storagev1.NodeStoreRecord{{Name: "redis", Fits: "7"}}}))
	}
	do(t, s.m, Command(&storagev1.CreateTopic{Name: "main", Store: "redis", Owners: []string{"a"}}))
	s.runAll("opened p=main/0 node=a epoch=1", "target p=main/0 to=b")
	replace := func(topic, node, dir string, inc, epoch uint64) cluster.Reason {
		t.Helper()
		return cluster.ReasonOf(do(t, s.m, &storagev1.Command{NowUnixNano: 1e9,
			Command: &storagev1.Command_ReplacePartition{ReplacePartition: &storagev1.ReplacePartition{
				Partition: &storagev1.PartitionRef{TopicId: s.topic(topic)}, ExpectEpoch: epoch, Incarnation: inc,
				Owner: node, Directory: dir,
			}}}).Err)
	}
	const dir = "/var/lib/restored"
	refuses := func(what string, want, got cluster.Reason) {
		t.Helper()
		if got != want {
			t.Errorf("%s: %v, want %v", what, got, want)
		}
		if _, a := s.partition("main/0"); a.Owner != "a" || a.Target != "b" {
			t.Fatalf("%s: it changed to %+v", what, a)
		}
	}
	refuses("the owner lives", cluster.ReasonBlocked, replace("main", "b", dir, 5, 2))
	s.run("dead id=a inc=5")
	refuses("another incarnation died", cluster.ReasonStaleIncarnation, replace("main", "b", dir, 4, 2))
	refuses("it has changed since", cluster.ReasonStaleEpoch, replace("main", "b", dir, 5, 1))
	refuses("without the store", cluster.ReasonBlocked, replace("main", "c", dir, 5, 2))
	refuses("to the dead", cluster.ReasonBlocked, replace("main", "a", dir, 5, 2))
	refuses("a relative path", cluster.ReasonInvalid, replace("main", "b", "restored", 5, 2))
	refuses("a partition of the log", cluster.ReasonInvalid, replace("log", "b", dir, 5, 1))
	refuses("an unknown partition", cluster.ReasonNotFound, replace("none", "b", dir, 5, 1))

	is := func(what string, directory string) {
		t.Helper()
		_, a := s.partition("main/0")
		if a.Owner != "b" || a.Moving() || a.Opened || a.Fresh == 0 || a.Directory != directory || a.MovedAt.IsZero() ||
			a.OwnerEpoch != a.Epoch {
			t.Errorf("%s: %+v", what, a)
		}
	}
	if r := replace("main", "b", dir, 5, 2); r != 0 {
		t.Fatal(r)
	}
	is("replaced", dir)
	if r := replace("main", "b", "", 0, 3); r != 0 {
		t.Errorf("replacement on the current owner was refused: %v", r)
	}
	is("recreated on its owner", "")

	// After a move, the partition is in the new owner's own directory.
	if r := replace("main", "b", dir, 0, 4); r != 0 {
		t.Fatal(r)
	}
	s.runAll("opened p=main/0 node=b epoch=5", "register id=a store=sa inc=6", "target p=main/0 to=a",
		"grant p=main/0 node=b inc=5 nonce=x", "flip p=main/0 handoff=1 nonce=x")
	if _, a := s.partition("main/0"); a.Owner != "a" || a.Directory != "" || a.Fresh != 0 {
		t.Errorf("moved: %+v", a)
	}
}
