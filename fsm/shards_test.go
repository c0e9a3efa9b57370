package fsm

import (
	"strconv"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/feature"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
)

func (s *script) offersImports(node string, imports bool) {
	stores := StoreRecords([]cluster.NodeStore{{Name: "kv", Fits: "1", Imports: imports}})
	s.takes(&storagev1.SetNodeStores{NodeId: node, Incarnation: 1, Stores: stores})
}

func importCommand(dirs ...string) *storagev1.CreateTopic {
	return &storagev1.CreateTopic{Name: "users", Store: "kv", Owners: []string{"a", "b"}, Directories: dirs}
}

func beforeImport(t *testing.T) *script {
	s := scripted(t, "register id=a store=sa inc=1", "register id=b store=sb inc=1")
	s.takes(&storagev1.RaiseLevel{Level: uint32(feature.Imports)})
	s.offersImports("a", true)
	s.offersImports("b", true)
	return s
}

func (s *script) importedTopic() (t cluster.Topic) {
	s.m.Read(func(r Reader) { t, _ = r.TopicByName("users") })
	return t
}

func TestImportIsOneEntryOfLevel9(t *testing.T) {
	s, cmd := beforeImport(t), importCommand("/d/0", "/d/1")
	s.rejects(importCommand("/d/0"))
	s.rejects(importCommand("/d/0", ""))
	s.takes(cmd)
	if _, a := s.partition("users/1"); a.Directory != "/d/1" || !s.importedTopic().Imported ||
		LevelOf(Command(cmd)) != 9 {
		t.Errorf("got %+v of %+v", a, s.importedTopic())
	}
}

func TestOlderAgentGetsNoImportedShard(t *testing.T) {
	s := beforeImport(t)
	s.offersImports("b", false)
	s.rejects(importCommand("/d/0", "/d/1"))
	s.offersImports("b", true)
	s.takes(importCommand("/d/0", "/d/1"))
	s.run("opened p=users/0 node=a epoch=1")

	s.offersImports("b", false)
	s.rejects(s.moveToDirectory("users/0", "b", ""))
	p, a := s.partition("users/1")
	s.rejects(&storagev1.ReplacePartition{Partition: p, Owner: "b", ExpectEpoch: uint64(a.Epoch)})
	s.offersImports("b", true)
	s.takes(s.moveToDirectory("users/0", "b", ""))
	for _, imports := range []bool{false, true} {
		s.offersImports("b", imports)
		s.run("grant p=users/0 node=a inc=1 nonce=x")
		if _, a := s.partition("users/0"); a.Granted != imports {
			t.Errorf("the target imports: %t; granted: %t", imports, a.Granted)
		}
	}
}

func (s *script) forgetOwnerOfShard1() *storagev1.ForgetNode {
	p, a := s.partition("users/1")
	return &storagev1.ForgetNode{NodeId: "b", Incarnation: 1, Replacements: []*storagev1.Replacement{
		{Partition: p, ExpectEpoch: uint64(a.Epoch), Owner: "a"},
	}}
}

func TestImportedShardIsNeverRecreatedEmpty(t *testing.T) {
	s := beforeImport(t)
	older := s.backup()
	s.takes(importCommand("/d/0", "/d/1"))
	topic, id, unopened := s.importedTopic(), s.topic("users"), s.backup()
	first := "0 " + strconv.FormatUint(id, 10)
	s.takes(&storagev1.MarkDead{NodeId: "b", Incarnation: 1})
	s.rejects(s.forgetOwnerOfShard1())

	s = imported(t, unopened)
	s.claim(id, "a", first)
	s.claim(id, "b")
	s.is(id, "a", "?")

	s = imported(t, unopened)
	s.claim(id, "a", first)
	s.takes(s.forgetOwnerOfShard1())
	s.is(id, "a", "?")

	s = imported(t, older)
	for _, node := range []string{"a", "b"} {
		topic.Imported = node == "b" // a was downgraded
		s.run("register id=" + node + " store=s" + node + " inc=9")
		s.takes(&storagev1.ClaimPartitions{
			NodeId: node, Incarnation: 9, Last: true, Topics: []*storagev1.TopicRecord{TopicRecord(topic)},
		})
	}
	if s.is(id, "?", "?"); !s.importedTopic().Imported {
		t.Error("the recovered topic has lost its mark")
	}
}
