package nodeagent

import (
	"fmt"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

func TestSavingTheViewWritesOnlyWhatChanged(t *testing.T) {
	db, v := openDB(t, vfs.NewMem(), "data"), NewView()
	defer db.Close()
	for id := cluster.TopicID(1); id <= 3000; id++ {
		v.Topics[id] = cluster.Topic{ID: id, Name: fmt.Sprint("topic-", id), Partitions: 1}
		p := cluster.PartitionID{Topic: id}
		v.Assignments[p] = cluster.Assignment{Partition: p, Owner: "n1", Epoch: 1}
	}
	must.OK(t, db.SaveView(v, "n1"))
	before := db.pebble.Metrics().WAL.BytesIn
	delete(v.Topics, 7)
	delete(v.Assignments, cluster.PartitionID{Topic: 7})
	v.Topics[8] = cluster.Topic{ID: 8, Name: "topic-8", Partitions: 2}
	must.OK(t, db.SaveView(v, "n1"))
	if written := db.pebble.Metrics().WAL.BytesIn - before; written > 4096 {
		t.Errorf("changing two of 3,000 topics wrote %d bytes", written)
	}
	changes, _, err := db.LoadView()
	must.OK(t, err)
	loaded := NewView()
	loaded.Fold(true, 0, changes)
	if got, want := len(loaded.Owned("n1")), len(v.Owned("n1")); got != want || got < 2999 {
		t.Errorf("loaded %d assignments of %d", got, want)
	}
	if _, stale := loaded.Topics[7]; stale || len(loaded.Topics) != 2999 || loaded.Topics[8].Partitions != 2 {
		t.Errorf("loaded %d topics, with %v and %v", len(loaded.Topics), loaded.Topics[7], loaded.Topics[8])
	}
}
