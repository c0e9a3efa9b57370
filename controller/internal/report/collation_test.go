package report

import (
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/controller/internal/snapshot"
	"github.com/naradctl/naradctl-plane/internal/cluster"
)

func TestReturnToAnUpgradedHostNamesTheMove(t *testing.T) {
	node := func(id cluster.NodeID, fits, warm string) cluster.Node {
		return cluster.Node{ID: id, Stores: []cluster.NodeStore{{Name: "pg", Fits: fits, WarmFits: warm}}}
	}
	p := cluster.PartitionID{Topic: 1}
	for want, home := range map[string]cluster.Node{
		"move start shop/0 --to db-1":       node("db-1", "15, glibc 2.41", "15, glibc"),
		"maintenance stop db-1 --no-return": node("db-1", "17, glibc 2.41", "17, glibc"),
	} {
		c := &snapshot.Cluster{State: snapshot.State{
			Nodes:       []cluster.Node{home, node("db-2", "15, glibc 2.36", "15, glibc")},
			Topics:      map[cluster.TopicID]cluster.Topic{1: {ID: 1, Name: "shop", Store: "pg"}},
			Assignments: []cluster.Assignment{{Partition: p, Owner: "db-2", Home: "db-1"}},
		}}
		c.Live.WarmingUp = true // so that neither node is silent
		if got := returnRemedy(c, p).String(); !strings.HasSuffix(got, want) {
			t.Errorf("the remedy is %q, want %q", got, want)
		}
	}
}
