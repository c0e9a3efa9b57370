package client

import (
	"context"
	"fmt"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

func TestOnlyIdleConsumersStayWithOneAgent(t *testing.T) {
	r := newRoutes(&Client{opts: Options{Controllers: []string{"unused:1"}}})
	defer r.close()
	var changes []*planev1.Change
	for i := range uint32(50) {
		changes = append(changes, node(fmt.Sprint(i), true, false), owned(i, fmt.Sprint(i)))
	}
	r.of["orders"] = newTable()
	r.of["orders"].apply(Event{Reset: true, Changes: changes})
	req := &nodev1.ConsumeRequest{Topic: "orders", MaxRecords: 10, Wait: durationpb.New(time.Second)}
	for name, tc := range map[string]struct {
		records     int
		unavailable []string
		err         error
		stays       bool
	}{
		"idle":        {stays: true},
		"few records": {records: 1, stays: true},
		"full batch":  {records: 10},
		"unavailable": {unavailable: []string{"orders/1: its owner does not answer"}},
		"failed":      {err: errHung},
	} {
		res := &nodev1.ConsumeResponse{Records: make([]*nodev1.ConsumedRecord, tc.records), Unavailable: tc.unavailable}
		used := map[string]bool{}
		for range 100 {
			agents, err := r.agents(t.Context(), req)
			if err != nil {
				t.Fatal(err)
			}
			used[agents[0]] = true
			r.consumed(req, res, tc.err)
		}
		if (len(used) == 1) != tc.stays {
			t.Errorf("%s: polls went to %d agents", name, len(used))
		}
	}
}

func TestLongPollLeavesAHungAgentBeforeItsWaitEnds(t *testing.T) {
	hung, healthy := startPausedAgent(t), startPausedAgent(t)
	healthy.resume()
	c, err := New(Options{Agents: []string{hung.address, healthy.address}, AttemptTimeout: time.Second})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	res, err := c.Data().Consume(ctx, &nodev1.ConsumeRequest{Topic: "orders", Wait: durationpb.New(time.Hour)})
	if err != nil || len(res.GetRecords()) != 1 {
		t.Fatalf("got %v, %v; want the healthy agent's record", res, err)
	}
}
