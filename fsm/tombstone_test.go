package fsm

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
)

// removeTopic creates a topic unless it exists, and deletes or releases it.
func (s *script) removeTopic(name, released string) cluster.TopicID {
	s.t.Helper()
	s.run("create name=" + name + " owners=a")
	id := s.topic(name)
	s.takes(&storagev1.DeleteTopic{TopicId: id, Released: released})
	return cluster.TopicID(id)
}

func (s *script) wantFate(what string, id cluster.TopicID, want cluster.TopicFate) {
	s.t.Helper()
	s.m.Read(func(r Reader) {
		if got := r.Absence(id); got.Fate != want {
			s.t.Errorf("%s: %s; want fate %d", what, got, want)
		}
	})
}

func (s *script) backup() []byte {
	s.t.Helper()
	snap, err := s.m.Snapshot()
	if err != nil {
		s.t.Fatal(err)
	}
	defer snap.Close()
	var b bytes.Buffer
	if err := snap.WriteBackup(&b, BackupHeader{ClusterID: "old"}); err != nil {
		s.t.Fatal(err)
	}
	return b.Bytes()
}

func TestI9TombstonesAreTheOnlyEvidence(t *testing.T) {
	s := scripted(t, "register id=a store=sa inc=5", "create name=live owners=a")
	early := s.removeTopic("early", "")
	s.wantFate("deleted below level 4", early, cluster.FatePresumedDeleted)
	s.wantFate("a topic that exists", cluster.TopicID(s.topic("live")), cluster.FateUnrecorded)
	s.wantFate("an ID that was never issued", 1000, cluster.FateUnrecorded)
	imported(t, s.backup()).wantFate("deleted below level 4, then restored", early, cluster.FateUnrecorded)

	s.run("create name=old owners=a")
	s.takes(&storagev1.RaiseLevel{Level: 4})
	released, deleted := s.removeTopic("old", "/srv on a"), s.removeTopic("new", "")
	s.wantFate("deleted before the upgrade", early, cluster.FatePresumedDeleted)
	s.wantFate("released", released, cluster.FateReleased)
	s.wantFate("deleted", deleted, cluster.FateDeleted)

	r := imported(t, s.backup())
	r.wantFate("restored, before the nodes have reported", deleted, cluster.FateUnrecorded)
	r.claim(0, "a")
	r.wantFate("restored", deleted, cluster.FateDeleted)

	var last cluster.TopicID
	for i := range tombstoneLimit {
		last = s.removeTopic(fmt.Sprint("t", i), "")
	}
	s.wantFate("the newest", last, cluster.FateDeleted)
	s.wantFate("an expired release of an old topic", released, cluster.FateUnrecorded)
	s.wantFate("an expired deletion", deleted, cluster.FateUnrecorded)
	for _, m := range []*Machine{s.m, imported(t, s.backup()).m} {
		if n := Get(m, func(r Reader) int { return len(r.st.tombstones.byTopic) }); n != tombstoneLimit {
			t.Errorf("%d tombstones", n)
		}
	}
}

func TestTombstoneOfAnotherTopicIsNoEvidence(t *testing.T) {
	a := cluster.Absence{Fate: cluster.FateDeleted, CreatedAt: time.Unix(1, 0)}
	if !a.Of(cluster.Topic{CreatedAt: a.CreatedAt}).AllowsDeletion() {
		t.Error("the topic's own tombstone is refused")
	}
	if a.Of(cluster.Topic{CreatedAt: time.Unix(2, 0)}).AllowsDeletion() {
		t.Error("a tombstone applies to another topic with the same ID")
	}
}

// A node that missed the deletion reports first. Then one reports that saw the topic after a restore had undone it.
func TestUndoneDeletionKeepsEarlierClaims(t *testing.T) {
	s := scripted(t, "register id=a store=sa inc=5", "register id=b store=sb inc=5", "create name=t owners=a,b")
	s.takes(&storagev1.RaiseLevel{Level: 4})
	record := TopicRecord(Get(s.m, Reader.Topics)[0])
	id := uint64(s.removeTopic("t", ""))
	r := imported(t, s.backup())
	for index, node := range []string{"a", "b"} {
		record.RetentionNanos = int64([]time.Duration{time.Hour, time.Second}[index])
		r.run(fmt.Sprintf("register id=%s store=s%s inc=9", node, node))
		r.takes(&storagev1.ClaimPartitions{
			NodeId: node, Incarnation: 9, Last: true, Topics: []*storagev1.TopicRecord{record},
			SeenRevision: id + uint64(1000*index),
			Claims:       []*storagev1.ClaimRecord{{TopicId: id, Index: uint32(index), Identity: id, Active: true}},
		})
		if recovered := r.topic("t") == id; recovered != (node == "b") {
			t.Fatalf("after the claim of %s, recovered is %t", node, recovered)
		}
	}
	r.is(id, "a", "b")
	r.wantFate("recovered", cluster.TopicID(id), cluster.FateUnrecorded)
	if got := Get(r.m, Reader.Topics)[0].Retention; got != time.Hour {
		t.Errorf("the retention is %s, want the longest that a node knew", got)
	}
}

func TestRestoresNeverShareRevisions(t *testing.T) {
	now := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
	first := firstRevision(now, 20)
	for what, next := range map[string]cluster.Revision{
		"the same backup":           firstRevision(now.Add(time.Second), 20),
		"a backup of the restore":   firstRevision(now.Add(time.Second), first+10_000),
		"a clock that was set back": firstRevision(now.Add(-time.Hour), first+10_000),
		"a clock that was not set":  firstRevision(time.Unix(-1, 0), first),
	} {
		// No cluster commits 100,000 revisions in a second. JavaScript's numbers are exact below 2^53.
		if next < first+100_000 || next >= 1<<53 {
			t.Errorf("%s begins at %d, after %d", what, next, first)
		}
	}
}

// The partition's owner is lost, and only the quarantined source of an earlier move is left.
func TestPartitionWithOnlyAQuarantinedCopyCanBeSettled(t *testing.T) {
	s := scripted(t, "register id=a store=sa inc=5", "register id=b store=sb inc=5", "create name=t owners=a",
		"opened p=t/0 node=a epoch=1")
	s.takes(&storagev1.RaiseLevel{Level: 4})
	topic := s.topic("t")
	r := imported(t, s.backup())
	settle := &storagev1.SettlePartition{Partition: &storagev1.PartitionRef{TopicId: topic}, NodeId: "a"}
	r.claim(topic, "a", fmt.Sprintf("-0 %d 700:lost", topic))
	if do(t, r.m, Command(settle)).Err == nil {
		t.Fatal("settled before b has reported")
	}
	r.claim(topic, "b")
	r.takes(settle)
	if _, a := r.partition("t/0"); a.Unconfirmed || a.Fresh != 0 || !a.Opened {
		t.Errorf("got %+v, want an owner that reports the missing copy", a)
	}
	// A repair sends no report of an opening. The owner's refusal to confirm keeps the old copy until then.
	if o := r.outcome(topic, 0, 700); o.Kind != cluster.OutcomeForced || !o.Opened {
		t.Errorf("the old copy's move ended as %+v, want a salvage that awaits no report", o)
	}
}

func TestAReleaseRecordsWhereTheHistoryLastBroke(t *testing.T) {
	s := scripted(t, "register id=a store=sa inc=5")
	since := func(id cluster.TopicID) cluster.Revision {
		return Get(s.m, func(r Reader) cluster.Revision { return r.Absence(id).HistorySince })
	}
	s.takes(&storagev1.RaiseLevel{Level: 5})
	if got := since(s.removeTopic("early", "/srv on a")); got != 0 {
		t.Errorf("below level 6, it records %d", got)
	}
	s.takes(&storagev1.RaiseLevel{Level: 6})
	if id := s.removeTopic("unbroken", "/srv on a"); since(id) != cluster.Revision(id) {
		t.Errorf("the history of topic %d begins at %d", id, since(id))
	}

	s = withDatabase(t)
	s.takes(&storagev1.RaiseLevel{Level: 6})
	p, a := s.partition("db/0")
	s.takes(&storagev1.ReplacePartition{Partition: p, Owner: "a", ExpectEpoch: uint64(a.Epoch)})
	_, a = s.partition("db/0")
	s.takes(&storagev1.DeleteTopic{TopicId: p.GetTopicId(), Released: "/srv on a"})
	if got := since(a.Partition.Topic); got != cluster.Revision(a.Fresh) || a.Fresh <= p.GetTopicId() {
		t.Errorf("the history begins at %d, and the replacement was at %d", got, a.Fresh)
	}
}
