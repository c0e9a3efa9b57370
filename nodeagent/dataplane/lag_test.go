package dataplane

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// listedLag returns the lag of each group of "orders" as a node lists it, and what the list omits.
func (n *testNode) listedLag() (map[string]uint64, string) {
	n.c.t.Helper()
	list, err := n.svc.Groups().ListGroups(n.c.t.Context(), &nodev1.ListGroupsRequest{Topic: "orders"})
	n.c.ok(err)
	lag := map[string]uint64{}
	for _, g := range list.GetGroups() {
		lag[g.GetGroup()] = g.GetLeft()
	}
	return lag, strings.Join(list.GetUnavailable(), "; ")
}

// summedLag adds up the nodes' shares, as a query of the metric does.
func (c *testCluster) summedLag(nodes ...string) (lag map[string]uint64, partial bool) {
	lag = map[string]uint64{}
	for _, id := range nodes {
		for _, share := range c.nodes[id].svc.LagShares(c.t.Context()) {
			partial = partial || share.Partial
			for group, n := range share.Groups {
				lag[group] += n
			}
		}
	}
	return lag, partial
}

// open gives a node an open copy of a partition with some records.
func (n *testNode) open(p cluster.PartitionID, records int) {
	n.c.t.Helper()
	n.c.ok(n.store.Create(p, store.Identity(p.Topic)))
	n.c.ok(n.store.Open(p, 1))
	n.appendTo(p, records)
}

func (n *testNode) appendTo(p cluster.PartitionID, records int) {
	n.c.t.Helper()
	l, err := n.store.Log(p)
	n.c.ok(err)
	_, err = l.Append(n.c.t.Context(), slices.Repeat([]store.Record{{Time: 1, Value: []byte("v")}}, records))
	n.c.ok(err)
}

// The lag equals what was produced minus what was acknowledged, wherever the group has read.
func TestLagMatchesTheLedger(t *testing.T) {
	nodes := []string{"a", "b", "c"}
	c := newCluster(t, DefaultConfig(), nodes...)
	owners := []string{"a", "b", "a"}
	id := c.topic("orders", owners...)
	r := rand.New(rand.NewPCG(1, 2))
	produced, acked := uint64(0), map[string]uint64{}
	for step := range 60 {
		index, owner := r.IntN(len(owners)), nodes[r.IntN(len(nodes))]
		p := cluster.PartitionID{Topic: id, Index: uint32(index)}
		switch group, count := fmt.Sprint("g", r.IntN(6)), 1+r.IntN(20); r.IntN(8) {
		case 0: // add a partition
			p.Index = uint32(len(owners))
			c.nodes[owner].open(p, count)
			owners, produced = append(owners, owner), produced+uint64(count)
			c.apply(topicChange(id, "orders", p.Index+1), assign(id, p.Index, owner, 1))
		case 1, 2, 3:
			c.nodes[owners[index]].appendTo(p, count)
			produced += uint64(count)
		default: // read one partition, and acknowledge some records out of order
			got, err := c.nodes[owners[index]].svc.Owner().ConsumeOwned(t.Context(), &nodev1.ConsumeOwnedRequest{
				TopicId: uint64(id), Indexes: []uint32{p.Index}, Group: group, MaxRecords: uint32(count), MaxBytes: 1e6,
			})
			c.ok(err)
			receipts := slices.DeleteFunc(receiptsOf(got.GetRecords()), func(string) bool { return r.IntN(4) == 0 })
			if acked[group] += 0; len(receipts) > 0 {
				acked[group] += uint64(c.nodes[owner].ack(receipts).GetAcked())
			}
		}
		want := map[string]uint64{}
		for group, n := range acked {
			want[group] = produced - n
		}
		if got, omits := c.nodes[owner].listedLag(); !maps.Equal(got, want) || omits != "" {
			t.Fatalf("step %d: listed %v, want %v; %s", step, got, want, omits)
		}
		if got, partial := c.summedLag(nodes...); !maps.Equal(got, want) || partial {
			t.Fatalf("step %d: the shares add up to %v, want %v; partial: %t", step, got, want, partial)
		}
	}
}

func TestLagCountsQueuesAndNamesWhatItOmits(t *testing.T) {
	c := newCluster(t, DefaultConfig(), "a", "b", "c")
	id := c.topic("orders", "a")
	a, p := c.nodes["a"], cluster.PartitionID{Topic: id}
	a.fill(1, 10)
	a.ack(receiptsOf(a.reserve(3).GetRecords()))
	check := func(when string, want uint64, omitted string, scraped ...string) {
		t.Helper()
		got, omits := c.nodes["c"].listedLag()
		if got["g"] != want || !strings.Contains(omits, omitted) || (omits == "") != (omitted == "") {
			t.Errorf("%s: listed %d, want %d; omits %q, want %q", when, got["g"], want, omits, omitted)
		}
		if got, partial := c.summedLag(scraped...); got["g"] != want || partial != (omitted != "") {
			t.Errorf("%s: the shares add up to %d, want %d; partial: %t", when, got["g"], want, partial)
		}
	}
	check("at first", 7, "", "a", "b", "c")

	// Around a flip, both nodes have the log open.
	c.nodes["b"].open(p, 10)
	l, err := c.nodes["b"].store.Log(p)
	c.ok(err)
	c.ok(l.Commit("g", 3, nil))
	check("before the flip", 7, "", "a", "b", "c")
	c.apply(assign(id, 0, "b", 2))
	check("after the flip", 7, "", "a", "b", "c")
	if shares := a.svc.LagShares(t.Context()); len(shares) != 1 || len(shares[0].Groups) != 1 {
		t.Errorf("the previous owner does not reset its series: %v", shares)
	}

	c.node("a", cluster.NodeDead)
	check("with a dead node", 7, "a is dead, with any records in its ingress queue", "b", "c")
	c.node("a", cluster.NodeAlive)

	// A partition that is not open, and records that wait on a node that owns nothing.
	c.apply(topicChange(id, "orders", 2), assign(id, 1, "a", 1))
	c.nodes["c"].produce("orders", keyFor(1, 2), numbered("q", 5)...)
	check("with a queue", 12, "a does not serve 1 partition now", "a", "b", "c")
}

func TestLagOfOlderAndSilentAgentsIsALowerBound(t *testing.T) {
	unread := uint64(50)
	groups := func(name string, left uint64) []*nodev1.ConsumerGroup {
		return []*nodev1.ConsumerGroup{{Group: name, Left: left, Partitions: 1}}
	}
	out, retry := sumGroups(cluster.Topic{Partitions: 4}, []groupReport{
		{node: Route{Owner: "new"}, owned: []uint32{0}, answer: &nodev1.ListGroupsResponse{
			Groups: groups("x", 5), Unread: &unread,
		}},
		{node: Route{Owner: "old"}, owned: []uint32{1}, answer: &nodev1.ListGroupsResponse{Groups: groups("y", 20)}},
		{node: Route{Owner: "silent"}, owned: []uint32{2}, err: errors.New("timeout")},
	})
	if g := out.GetGroups(); g[0].GetLeft() != 25 || g[1].GetLeft() != 70 || len(out.GetUnavailable()) != 3 || retry {
		t.Errorf("got %v, retry: %t", out, retry)
	}
}

// In a cluster too large to ask every owner at once, a share that lacks a group is partial.
func TestLagInALargeClusterIsExactOrPartial(t *testing.T) {
	var nodes []string
	for i := range maxAsked + 4 {
		nodes = append(nodes, fmt.Sprintf("n%02d", i))
	}
	c := newCluster(t, DefaultConfig(), nodes...)
	id := c.topic("orders", nodes...)
	for i, n := range nodes {
		c.nodes[n].appendTo(cluster.PartitionID{Topic: id, Index: uint32(i)}, 2)
	}
	last := len(nodes) - 1
	l, err := c.nodes[nodes[last]].store.Log(cluster.PartitionID{Topic: id, Index: uint32(last)})
	c.ok(err)
	c.ok(l.Commit("g", 1, nil))
	if got, partial := c.summedLag(nodes[0]); got["g"] != 2 && !partial {
		t.Errorf("the share is %v, and not partial", got)
	}
}

// The node that a new group reads from stays partial until every peer has had the time to ask it, and no longer.
func TestNewGroupIsPartialForOneRound(t *testing.T) {
	var peers []Route
	asker, reader := &lagMemory{witnesses: map[cluster.NodeID]bool{}}, &lagMemory{}
	for i := range 100 {
		peers = append(peers, Route{Owner: cluster.NodeID(fmt.Sprint(i))})
		asker.witnesses[peers[i].Owner] = i%2 == 0
	}
	var groups lagTotals
	for _, group := range []string{"first", "second"} {
		groups.know(group, 0, 0)
		asked := map[cluster.NodeID]bool{}
		for scrape := 0; ; scrape++ {
			sh := &share{lagTotals: groups, others: map[cluster.NodeID]bool{"0": true}}
			if reader.markUnsettled(map[cluster.TopicID]*share{1: sh}, len(peers)); !sh.partial {
				break
			}
			if scrape > 10 {
				t.Fatalf("%s stays partial", group)
			}
			for _, p := range asker.choose(peers) {
				asked[p.Owner] = true
			}
		}
		if len(asked) != len(peers) {
			t.Errorf("%s is exact after %d of %d peers were asked", group, len(asked), len(peers))
		}
	}
}

// A peer that hangs must not use up the caller's time, or the caller blames this node and gets no answer.
func TestPeersGetLessTimeThanTheCaller(t *testing.T) {
	const patience = 5 * time.Second // a client's default for one attempt
	c := newCluster(t, DefaultConfig(), "a", "b")
	c.topic("orders", "b")
	var given atomic.Int64
	b := c.nodes["b"]
	b.handler.Lock()
	next := b.handler.Handler
	b.handler.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if ms, err := strconv.Atoi(r.Header.Get("Connect-Timeout-Ms")); err == nil {
			given.Store(int64(ms))
		}
		next.ServeHTTP(w, r)
	})
	b.handler.Unlock()
	groups := c.nodes["a"].svc.Groups()
	for name, call := range map[string]func(context.Context){
		"list": func(ctx context.Context) {
			_, _ = groups.ListGroups(ctx, &nodev1.ListGroupsRequest{Topic: "orders"})
		},
		"delete": func(ctx context.Context) {
			_, _ = groups.DeleteGroup(ctx, &nodev1.DeleteGroupRequest{Topic: "orders", Group: "g"})
		},
	} {
		call(t.Context())
		if got := time.Duration(given.Swap(0)) * time.Millisecond; got == 0 || got > patience-time.Second {
			t.Errorf("%s: the peer was given %s of %s", name, got, patience)
		}
	}
}

func TestEveryPeerIsAskedForGroupsInTurn(t *testing.T) {
	var peers []Route
	for i := range 100 {
		peers = append(peers, Route{Owner: cluster.NodeID(fmt.Sprint(i))})
	}
	m := &lagMemory{witnesses: map[cluster.NodeID]bool{"70": true}}
	asked := map[cluster.NodeID]int{}
	for range 4 {
		chosen := m.choose(peers)
		if len(chosen) != maxAsked {
			t.Fatalf("%d peers are asked", len(chosen))
		}
		for _, p := range chosen {
			asked[p.Owner]++
		}
	}
	if len(asked) != len(peers) || asked["70"] != 4 {
		t.Errorf("%d peers were asked, and the witness %d times", len(asked), asked["70"])
	}
}
