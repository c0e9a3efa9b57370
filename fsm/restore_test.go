package fsm

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// backedUp returns a backup of a cluster with nodes a, b and c. Node a owns all 3 partitions of topic t, and partition
// 0 is moving to b.
func backedUp(t *testing.T) (file []byte, topic uint64) {
	t.Helper()
	s := scripted(t, "register id=a store=sa inc=5", "register id=b store=sb inc=5", "register id=c store=sc inc=5",
		"create name=t owners=a,a,a", "opened p=t/0 node=a epoch=1", "opened p=t/1 node=a epoch=1",
		"opened p=t/2 node=a epoch=1", "target p=t/0 to=b")
	snap, err := s.m.Snapshot()
	must.OK(t, err)
	var b bytes.Buffer
	must.OK(t, snap.WriteBackup(&b, BackupHeader{ClusterID: "old", CreatedAt: time.Unix(1, 0), Controller: "ctl-1"}))
	must.OK(t, snap.Close())
	return b.Bytes(), s.topic("t")
}

func imported(t *testing.T, file []byte) *script {
	t.Helper()
	s := scripted(t)
	if _, _, err := s.m.Import(bytes.NewReader(file), Rebirth{
		Metadata: []byte("meta"), FirstIndex: 1, Now: time.Unix(2, 0),
		Controller: cluster.Controller{Name: "ctl-1", RaftID: 7, Address: "h:1", StoreID: "s"},
	}); err != nil {
		t.Fatal(err)
	}
	return s
}

// claim registers a node again and sends its claims. Each copy has the form "index identity[ marker:dest]…". A leading
// "-" marks a copy that is not active.
func (s *script) claim(topic uint64, node string, copies ...string) {
	s.t.Helper()
	s.run(fmt.Sprintf("register id=%s store=s%s inc=9", node, node))
	cmd := &storagev1.ClaimPartitions{NodeId: node, Incarnation: 9, Last: true}
	for _, c := range copies {
		fields := strings.Fields(c)
		r := &storagev1.ClaimRecord{TopicId: topic, Active: !strings.HasPrefix(c, "-")}
		if _, err := fmt.Sscan(strings.TrimPrefix(fields[0], "-")+" "+fields[1], &r.Index, &r.Identity); err != nil {
			s.t.Fatal(err)
		}
		for _, f := range fields[2:] {
			m := &storagev1.ClaimMarker{}
			move, dest, _ := strings.Cut(f, ":")
			if _, err := fmt.Sscan(move, &m.MoveId); err != nil {
				s.t.Fatal(err)
			}
			m.Destination = dest
			r.Markers = append(r.Markers, m)
		}
		cmd.Claims = append(cmd.Claims, r)
	}
	s.takes(cmd)
}

// takes applies a command and fails the test if it is refused.
func (s *script) takes(what proto.Message) {
	s.t.Helper()
	if r := do(s.t, s.m, Command(what)); r.Err != nil {
		s.t.Fatal(r.Err)
	}
}

// is checks the owners of a topic's partitions. "?" stands for an unconfirmed partition.
func (s *script) is(topic uint64, want ...string) {
	s.t.Helper()
	var got []string
	s.m.Read(func(r Reader) {
		for _, a := range r.TopicAssignments(cluster.TopicID(topic)) {
			o := string(a.Owner)
			if a.Unconfirmed {
				o = "?"
			}
			got = append(got, o)
		}
	})
	if !slices.Equal(got, want) {
		s.t.Errorf("owners are %v, want %v", got, want)
	}
}

func (s *script) outcome(topic uint64, index uint32, move uint64) (o cluster.Outcome) {
	s.m.Read(func(r Reader) {
		o, _ = r.Outcome(cluster.PartitionID{Topic: cluster.TopicID(topic), Index: index}, cluster.MoveID(move))
	})
	return o
}

func TestRestoreReusesNoEventID(t *testing.T) {
	file, _ := backedUp(t)
	s := imported(t, file)
	s.run("register id=d store=sd inc=1 by=agent")
	s.m.Read(func(r Reader) {
		events, _, _ := r.Events(rebaseStep-1, 0, nil)
		if len(events) != 2 || events[0].Kind != cluster.EventClusterRestored || events[1].ID != events[0].ID+1 {
			t.Errorf("the events above the lost cluster's IDs are %+v", events)
		}
	})
}

// An imported state has rebased revisions and epochs, dead nodes and unconfirmed partitions. A corrupt backup is
// detected.
func TestImport(t *testing.T) {
	file, topic := backedUp(t)
	s := imported(t, file)
	s.is(topic, "?", "?", "?")
	s.m.Read(func(r Reader) {
		if r.Revision() != rebaseStep || r.Restored().Base != rebaseStep || r.Restored().Predecessors[0] != "old" {
			t.Errorf("revision %d, restored %+v", r.Revision(), r.Restored())
		}
		for _, n := range r.Nodes() {
			if n.Status != cluster.NodeDead || !n.Unclaimed {
				t.Errorf("node %s is %s, unclaimed %t", n.ID, n.Status, n.Unclaimed)
			}
		}
		for a := range r.Assignments() {
			if a.Moving() || uint64(a.Epoch) < rebaseStep {
				t.Errorf("assignment %+v", a)
			}
		}
		if !r.Restored().Unknown(500) || r.Restored().Unknown(2) || r.Restored().Unknown(rebaseStep) {
			t.Error("Unknown must hold exactly for ids between the backup and the base revision")
		}
	})
	if _, err := s.m.Changes(8, 10); cluster.ReasonOf(err) != cluster.ReasonRevisionCompacted {
		t.Errorf("a watcher of the old cluster got %v, want REVISION_COMPACTED", err)
	} else if want := fmt.Sprintf("only after %d to %[1]d:", rebaseStep); !strings.Contains(err.Error(), want) {
		t.Errorf("got %q, want the range %q", err, want)
	}
	if r := s.run("target p=t/1 to=b"); !strings.Contains(r, "BLOCKED") {
		t.Errorf("a move of an unconfirmed partition: %s", r)
	}
	for _, at := range []int{0, 9, 40, len(file) / 2, len(file) - 1} {
		bad := slices.Clone(file)
		bad[at] ^= 4
		if _, err := VerifyBackup(bytes.NewReader(bad)); err == nil {
			t.Errorf("a flipped bit at %d of %d is not noticed", at, len(file))
		}
		if _, err := VerifyBackup(bytes.NewReader(file[:at])); err == nil {
			t.Errorf("a backup truncated to %d of %d bytes was accepted", at, len(file))
		}
	}
}

// A copy without a marker confirms its partition immediately. With a marker, the newest copy wins once all nodes have
// reported. Superseded copies are salvaged, unless the winner came from them by a regular flip.
func TestClaims(t *testing.T) {
	file, topic := backedUp(t)
	id := func(format string) string { return fmt.Sprintf(format, topic) }

	s := imported(t, file)
	// t/0 may have moved to b. t/2 has moved on to c by move 600, which a does not know.
	s.claim(topic, "a", id("0 %d 8:b"), id("1 %d"), id("2 %d 550:b"))
	s.is(topic, "?", "a", "?")
	s.claim(topic, "b")
	s.is(topic, "?", "a", "?")
	s.claim(topic, "c", "2 600")
	s.is(topic, "a", "a", "c")
	if o := s.outcome(topic, 2, 550); o.Kind != cluster.OutcomeForced || o.Source != "a" || o.Opened {
		t.Errorf("a's old copy of t/2 ended as %+v, want forced: c may not have all of it", o)
	}

	// The destination's copy came by the move in a's marker, so nothing needs to be salvaged.
	s = imported(t, file)
	s.claim(topic, "b", "0 8")
	s.is(topic, "b", "?", "?")
	s = imported(t, file)
	s.claim(topic, "a", id("0 %d 8:b"), id("-1 %d 700:c"))
	s.claim(topic, "b", "0 8")
	s.is(topic, "b", "?", "?")
	if o := s.outcome(topic, 0, 8); o.Kind != cluster.OutcomeFlipped || o.Destination != "b" {
		t.Errorf("move 8 ended as %+v, want flipped to b", o)
	}
	// No node has an active copy of t/1. It stays unconfirmed until one reports a copy.
	s.claim(topic, "c")
	s.is(topic, "b", "?", "?")
	r := do(t, s.m, Command(&storagev1.SettlePartition{
		Partition: &storagev1.PartitionRef{TopicId: topic, Index: 1}, NodeId: "a"}))
	if r.Err == nil {
		t.Error("a partition was settled on a node without a copy of it")
	}
	// A node that the backup does not know reports late, with the first active copy.
	s.claim(topic, "d", "1 700")
	s.is(topic, "b", "d", "?")
}

// After a restore, a topic's name is reused before the node with the old topic's records returns. The old topic is
// recovered under another name.
func TestRecoveredTopicIsRenamedOnConflict(t *testing.T) {
	file, _ := backedUp(t)
	long := strings.Repeat("l", 200)
	for level, want := range map[uint32][]string{
		1: {long, "orders", "t"}, // a controller may run a release that does not rename
		2: {long[:180] + "-recovered", long, "orders", "orders-recovered", "orders-recovered-2", "t"},
	} {
		s := imported(t, file)
		s.takes(&storagev1.RaiseLevel{Level: level, Controllers: []string{"ctl-1"}})
		s.runAll("register id=b store=sb inc=9", "create name=orders owners=b", "create name="+long+" owners=b",
			"register id=a store=sa inc=9")
		cmd := &storagev1.ClaimPartitions{NodeId: "a", Incarnation: 9, Last: true, Topics: []*storagev1.TopicRecord{
			{TopicId: 900, Name: "orders", Partitions: 1}, {TopicId: 901, Name: "orders", Partitions: 1}, {
				TopicId: 902, Name: long, Partitions: 1,
			},
			{TopicId: 903, Name: "t", Partitions: 1, Store: "redis"},
		}}
		for id := range uint64(4) {
			cmd.Claims = append(cmd.Claims, &storagev1.ClaimRecord{TopicId: 900 + id, Identity: 900 + id, Active: true})
		}
		s.takes(cmd)
		var names []string
		s.m.Read(func(r Reader) {
			for _, topic := range r.Topics() {
				names = append(names, topic.Name)
			}
		})
		if slices.Sort(names); !slices.Equal(names, want) {
			t.Errorf("level %d: topics %q, want %q", level, names, want)
		}
		if level == 2 {
			s.is(900, "a")
		}
	}
}

// A marker's destination that the backup does not know may own the partition, so the claim waits for it. An operator
// can override that.
func TestClaimWaitsForUnknownDestination(t *testing.T) {
	file, topic := backedUp(t)
	spoken := func() *script {
		s := imported(t, file)
		s.claim(topic, "a", fmt.Sprintf("0 %d 8:d", topic))
		s.claim(topic, "b")
		s.claim(topic, "c")
		s.is(topic, "?", "?", "?")
		return s
	}
	s := spoken()
	s.claim(topic, "d", "0 8")
	s.is(topic, "d", "?", "?")
	s = spoken()
	s.claim(topic, "d") // the move never flipped
	s.is(topic, "a", "?", "?")
	s = spoken()
	s.takes(&storagev1.SettlePartition{Partition: &storagev1.PartitionRef{TopicId: topic}, NodeId: "a"})
	s.is(topic, "a", "?", "?")
}

// After a promotion with accepted loss, the copies of earlier owners are salvaged before they are reclaimed (I9).
// Unknown high watermarks and maintenance each block a promotion.
func TestAcceptedLossSalvagesEarlierCopies(t *testing.T) {
	s := scripted(t, "register id=a store=sa inc=1", "register id=b store=sb inc=1", "register id=c store=sc inc=1",
		"create name=t owners=a",
		"opened p=t/0 node=a epoch=1", "target p=t/0 to=b", "grant p=t/0 node=a inc=1 nonce=n",
		"flip p=t/0 handoff=1 nonce=n")
	_, a := s.partition("t/0")
	s.run(fmt.Sprintf("opened p=t/0 node=b epoch=%d", a.OwnerEpoch))
	first := uint64(0)
	s.m.Read(func(r Reader) { first = uint64(r.Outcomes()[0].MoveID) })
	topic := s.topic("t")
	if o := s.outcome(topic, 0, first); o.Kind != cluster.OutcomeFlipped || !o.Opened {
		t.Fatalf("the first move ended as %+v", o)
	}
	s.run("target p=t/0 to=c")
	do(t, s.m, Command(&storagev1.MarkDead{NodeId: "b", Incarnation: 1, HwmsUnknown: true}))
	if r := s.run("force p=t/0 inc=1 leo=10 hwm=10"); !strings.Contains(r, "GATE") {
		t.Errorf("promoted although b's high watermark is unknown: %s", r)
	}
	maintain := func(on bool) {
		do(t, s.m, Command(&storagev1.SetMaintenance{NodeId: "b", Maintenance: on}))
	}
	maintain(true)
	if r := s.run("force p=t/0 inc=1 leo=10 hwm=10 loss"); !strings.Contains(r, "maintenance") {
		t.Errorf("a node in maintenance is promoted away: %s", r)
	}
	maintain(false)
	s.run("force p=t/0 inc=1 leo=10 hwm=12 loss")
	if _, a := s.partition("t/0"); a.Owner != "c" {
		t.Fatalf("not promoted: %+v", a)
	}
	if o := s.outcome(topic, 0, first); o.Kind != cluster.OutcomeForced || o.Opened {
		t.Errorf("a's copy would be reclaimed, though c may lack some of it: %+v", o)
	}
}

// The backup is taken halfway through the evacuation of node a.
func TestRestoreKeepsTheHomesOfEvacuatedPartitions(t *testing.T) {
	s := scripted(t, "register id=a store=sa inc=5", "register id=b store=sb inc=5", "register id=c store=sc inc=5",
		"create name=t owners=a,a,a,b", "opened p=t/0 node=a epoch=1", "opened p=t/1 node=a epoch=1",
		"opened p=t/2 node=a epoch=1", "opened p=t/3 node=b epoch=1")
	s.takes(&storagev1.RaiseLevel{Level: uint32(NewestLevel)})
	s.run("maintenance id=a evacuate")
	for _, p := range []string{"t/0", "t/1"} {
		s.run("target p=" + p + " to=b")
		s.run("grant p=" + p + " node=a inc=5 nonce=x")
		s.run("flip p=" + p + " handoff=1 nonce=x")
	}
	topic := s.topic("t")
	s.is(topic, "b", "b", "a", "b")
	s = imported(t, s.backup())
	s.claim(topic, "a")
	s.claim(topic, "b", "0 50", "2 52")
	s.claim(topic, "c", "1 51", "3 53")
	s.is(topic, "b", "c", "b", "c")
	s.m.Read(func(r Reader) {
		for i, want := range []cluster.NodeID{"a", "", "a", ""} {
			if got := r.TopicAssignments(cluster.TopicID(topic))[i].Home; got != want {
				t.Errorf("partition %d returns to %q, want %q", i, got, want)
			}
		}
	})
}
