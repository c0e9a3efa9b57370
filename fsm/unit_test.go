package fsm

import (
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
)

const unitDir = "/var/lib/redis"

// withUnit adds the topic "cache", which keeps an instance of a template. Only node a has that template.
func withUnit(t *testing.T) *script {
	s := withDatabase(t)
	s.takes(&storagev1.RaiseLevel{Level: 7})
	s.installUnits("a", "redis-server.service redis-server@.service")
	s.installUnits("b", "redis-server.service")
	create := func(unit, dir string) *storagev1.CreateTopic {
		return &storagev1.CreateTopic{
			Name: "cache", Store: "redis", Owners: []string{"a"}, Unit: unit, Directory: dir,
			Adopted: &storagev1.AdoptedRecord{NodeId: "a", Directory: unitDir},
		}
	}
	s.rejects(create("redis-server@x.service", ""))
	s.rejects(create("redis-server@../x.service", unitDir))
	s.takes(create("redis-server@x.service", unitDir))
	s.run("opened p=cache/0 node=a epoch=1")
	return s
}

func (s *script) installUnits(node, units string) {
	stores := StoreRecords([]cluster.NodeStore{{Name: "redis", Fits: "7", Units: units}})
	s.takes(&storagev1.SetNodeStores{NodeId: node, Incarnation: 1, Stores: stores})
}

func TestKeptUnitMovesOnlyToItsPathOnANodeThatHasIt(t *testing.T) {
	s := withUnit(t)
	p, a := s.partition("cache/0")
	move := func(dir *string) *storagev1.SetTarget {
		return &storagev1.SetTarget{
			Partition: p, ExpectOwner: "a", ExpectEpoch: uint64(a.Epoch), Target: "b", Reason: cluster.OperatorReason,
			Directory: dir,
		}
	}
	s.rejects(move(nil))
	s.installUnits("b", "redis-server@.service")
	for _, dir := range []string{"", "/srv/redis"} {
		s.rejects(move(&dir))
		s.rejects(&storagev1.UpdateTopic{TopicId: p.GetTopicId(), Directory: &dir})
	}
	s.takes(move(nil))
}

func TestReplacementKeepsTheUnitOnlyAtItsPath(t *testing.T) {
	for dir, want := range map[string]string{unitDir: "redis-server@x.service", "/srv/restored": "", "": ""} {
		s := withUnit(t)
		p, a := s.partition("cache/0")
		s.takes(&storagev1.ReplacePartition{Partition: p, Owner: "a", ExpectEpoch: uint64(a.Epoch), Directory: dir})
		got := Get(s.m, func(r Reader) string {
			topic, _ := r.TopicByName("cache")
			return topic.Unit
		})
		if got != want {
			t.Errorf("%q: the unit is %q", dir, got)
		}
	}
}
