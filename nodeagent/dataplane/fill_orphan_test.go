package dataplane

import (
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/nodeagent/partitionlog"
)

// A partition refuses appends during a fill. It must accept them again if its last follower goes away meanwhile.
func TestFillEndsWithoutItsFollower(t *testing.T) {
	for name, change := range map[string]func(cluster.TopicID) cluster.Change{
		"deleted":  func(id cluster.TopicID) cluster.Change { return cluster.Change{TopicRemoved: id} },
		"detached": func(id cluster.TopicID) cluster.Change { return topicChange(id, "copy", 1) },
	} {
		t.Run(name, func(t *testing.T) {
			f := newFollowed(t)
			kept := f.write("kept", 3)
			f.apply(change(f.child.Topic))
			l, err := f.owner.store.Log(f.parent)
			f.ok(err)
			f.ok(l.BeginFill(t.Context(), partitionlog.Fill{Child: f.child.Topic, History: 7, From: 3, Until: 8}))
			f.owner.produce("orders", []byte("k"), "later")
			f.owner.holds(f.parent, append(kept, "later")...)
		})
	}
}
