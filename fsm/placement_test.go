package fsm

import (
	"bytes"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

func twoNodes(t *testing.T) *script {
	return scripted(t, "register id=a store=sa inc=1", "register id=b store=sb inc=1", "create name=t owners=a")
}

func TestMovePlannedBeforeARuleIsRefused(t *testing.T) {
	s := twoNodes(t)
	ref, a := s.partition("t/0")
	planned := Command(&storagev1.SetTarget{
		Partition: ref, ExpectOwner: "a", ExpectEpoch: uint64(a.Epoch), Target: "b",
	})
	s.takes(&storagev1.UpdateTopic{TopicId: s.topic("t"), Require: new("disk=nvme")})
	if r := do(t, s.m, planned); r.Err == nil || r.Err.Reason != cluster.ReasonBlocked {
		t.Errorf("after a new constraint: %v", r.Err)
	}
	s.takes(&storagev1.SetNodeLabels{NodeId: "b", Labels: "disk=nvme"})
	s.takes(&storagev1.SetPinned{Partition: ref, Pinned: true})
	if r := do(t, s.m, planned); r.Err == nil || r.Err.Reason != cluster.ReasonStaleEpoch {
		t.Errorf("after a pin: %v", r.Err)
	}
	// The label survives a restart of its node, and the pin a manual move.
	s.runAll("register id=b store=sb inc=2", "target p=t/0 to=b", "grant p=t/0 node=a inc=1 nonce=n",
		"flip p=t/0 handoff=1 nonce=n")
	if _, a := s.partition("t/0"); a.Owner != "b" || !a.Pinned {
		t.Errorf("after a manual move: %+v", a)
	}
}

func TestRestoreKeepsTheLongerRetention(t *testing.T) {
	s := twoNodes(t)
	id := s.topic("t")
	s.takes(&storagev1.RaiseLevel{Level: 3})
	s.takes(&storagev1.UpdateTopic{TopicId: id, RetentionNanos: new(int64(time.Hour))})
	snap, err := s.m.Snapshot()
	must.OK(t, err)
	var backup bytes.Buffer
	must.OK(t, snap.WriteBackup(&backup, BackupHeader{ClusterID: "old"}))
	must.OK(t, snap.Close())
	topicOf := func(s *script) cluster.Topic { return Get(s.m, Reader.Topics)[0] }
	for known, want := range map[time.Duration]time.Duration{
		time.Minute: time.Hour, 2 * time.Hour: 2 * time.Hour, 0: 0,
	} {
		restored, claimed := imported(t, backup.Bytes()), topicOf(s)
		claimed.Retention = known
		restored.run("register id=a store=sa inc=9")
		topics := []*storagev1.TopicRecord{TopicRecord(claimed)}
		restored.takes(&storagev1.ClaimPartitions{NodeId: "a", Incarnation: 9, Topics: topics})
		if got := topicOf(restored).Retention; got != want {
			t.Errorf("the node knows %s: the retention is %s, want %s", known, got, want)
		}
	}
}
