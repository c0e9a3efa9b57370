package report

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/controller/snapshot"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// Follower describes how far a follower topic is behind its parent.
type Follower struct {
	*planev1.Following
	// Record is the follower topic.
	Record   cluster.Topic
	reported uint32 // partitions that their owners have reported
}

// Followers sums the owners' reports by topic. Unreported partitions count as stalled.
func Followers(c *snapshot.Cluster) []Follower {
	var out []Follower
	for _, t := range c.Topics {
		if !t.Follows {
			continue
		}
		f := Follower{Following: &planev1.Following{Topic: t.Name, Parent: c.Topics[t.Parent].Name}, Record: t}
		for _, n := range c.Nodes {
			if n.Status != cluster.NodeAlive {
				continue
			}
			for _, r := range c.Live.Sessions[n.ID].Report.GetFollowing() {
				if r.GetTopicId() != uint64(t.ID) {
					continue
				}
				f.reported += r.GetPartitions()
				f.Behind += r.GetBehind()
				f.Missed += r.GetMissed()
				f.Ahead += r.GetAhead()
				f.Stalled += r.GetStalled()
				f.Problem = cmp.Or(f.Problem, r.GetProblem())
			}
		}
		if f.reported < t.Partitions {
			f.Stalled += t.Partitions - f.reported
			f.Problem = cmp.Or(f.Problem, "the owner has not reported it yet")
		}
		out = append(out, f)
	}
	slices.SortFunc(out, func(a, b Follower) int { return cmp.Compare(a.Record.ID, b.Record.ID) })
	return out
}

// checkFollowers reports followers that are stalled, or that hold records which their parent has lost.
func (s status) checkFollowers() {
	for _, f := range Followers(s.Cluster) {
		if f.Stalled > 0 && f.reported == f.Record.Partitions {
			s.add(degraded, "naradctl-plane topic describe "+f.Topic, "topic %s does not follow %s on %s: %s", f.Topic, f.Parent, partitions(int(f.Stalled)), f.Problem)
		}
		if f.Ahead > 0 {
			s.add(degraded, fmt.Sprintf("naradctl-plane topic fill %s --from %s", f.Parent, f.Topic),
				"topic %s has lost %d records that topic %s still has", f.Parent, f.Ahead, f.Topic)
		}
	}
}

// checkColocation reports followers that would be lost together with their parent.
func (s status) checkColocation() {
	for _, id := range slices.Sorted(maps.Keys(s.Colocated)) {
		t := s.Topics[id]
		s.add(fine, "", "topic %s has %s on the same disk as %s, which it follows: who loses that disk loses both",
			t.Name, partitions(s.Colocated[id]), s.Topics[t.Parent].Name)
	}
}
