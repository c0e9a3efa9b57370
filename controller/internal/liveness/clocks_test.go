package liveness

import (
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/feature"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

func TestI9WhichHostsVoteOnTheTime(t *testing.T) {
	const deadAfter = 30 * time.Second
	machine, err := fsm.Open("state", fsm.Options{FS: vfs.NewMem()})
	must.OK(t, err)
	defer machine.Close()
	var index uint64
	apply := func(c *storagev1.Command) {
		encoded, err := fsm.Encode(c)
		must.OK(t, err)
		index++
		results, err := machine.Apply([]fsm.Entry{{Index: index, Command: encoded}})
		if err != nil || results[0].Err != nil {
			t.Fatal(results, err)
		}
	}
	apply(fsm.Command(&storagev1.PutController{Name: "ctl", RaftId: 1, StoreId: "ctl", Address: "one:7400"}))
	for id, address := range map[string]string{"a": "one:7500", "b": "two:7500", "b2": "two:7501", "c": "three:7500"} {
		apply(fsm.Command(&storagev1.RegisterNode{NodeId: id, StoreId: id, Incarnation: 1, Address: address}))
	}
	tracker, now := NewTracker(Config{DeadAfter: deadAfter}, machine), time.Now()
	send := func(id cluster.NodeID, req *planev1.HeartbeatRequest) {
		_, err := tracker.Renew(Heartbeat{Request: req, Arrived: now, Node: cluster.Node{ID: id, Incarnation: 1}}, now)
		must.OK(t, err)
	}
	report := func(id cluster.NodeID, ahead time.Duration) {
		send(id, &planev1.HeartbeatRequest{Time: timestamppb.New(now.Add(ahead))})
	}
	want := func(when, result string) {
		t.Helper()
		got := "waiting"
		if v := tracker.Clocks("ctl", now); v.Tied() {
			got = "tied"
		} else if v.Agreed.Known() {
			got = v.Agreed.At(now).Sub(now).String()
			if v.Partial {
				got += ", partial"
			}
		}
		if got != result {
			t.Errorf("%s: %s, want %s", when, got, result)
		}
	}

	tracker.BeginTerm(1, now)
	report("a", 0)
	want("only the leader's host has reported", "waiting")
	report("b", -time.Hour)
	report("b2", -time.Hour)
	want("two agents of another host differ", "waiting")
	send("c", &planev1.HeartbeatRequest{Level: uint32(feature.AgentClockSkew)})
	want("an older agent has not seen this leader's time", "waiting")
	send("c", &planev1.HeartbeatRequest{Level: uint32(feature.AgentClockSkew), ClockSkew: durationpb.New(-time.Hour)})
	want("the older agent differs too", "-1h0m0s")

	now = now.Add(deadAfter)
	apply(fsm.Command(&storagev1.MarkDead{NodeId: "c", Incarnation: 1}))
	want("a host has died", "tied")
	for _, id := range []cluster.NodeID{"b", "b2"} {
		tracker.Registered(cluster.Node{ID: id, Incarnation: 2}, now)
	}
	want("a host restarts", "tied")

	tracker.BeginTerm(2, now)
	report("a", 0)
	want("after an election", "waiting")
	now = now.Add(deadAfter)
	want("no other host has returned", "0s, partial")
	report("b", 0)
	want("two of three hosts agree", "0s")
}
