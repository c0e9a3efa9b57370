package transfer

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/move"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// strandedNode has a stranded copy and scripted controllers. It records what mayOpen does.
type strandedNode struct {
	store.PartitionStore
	store.Recovery
	ControlPlane
	stranding  store.Stranding
	assignment cluster.Assignment
	reportErr  error
	actions    []string
}

func (n *strandedNode) Copies() ([]store.Copy, error) {
	return []store.Copy{{Place: store.Active, Stranded: &n.stranding}}, nil
}

func (n *strandedNode) ReadMove(context.Context, cluster.PartitionID, cluster.MoveID) (MoveView, error) {
	return MoveView{Assignment: &n.assignment, Outcome: &cluster.Outcome{Kind: cluster.OutcomeFlipped}}, nil
}

func (n *strandedNode) ReportOpenFailed(context.Context, cluster.PartitionID, cluster.MoveID, store.Stranding) error {
	n.actions = append(n.actions, "report")
	return n.reportErr
}

func (n *strandedNode) Resume() error {
	n.actions = append(n.actions, "resume")
	return nil
}

func TestWhenAStrandedCopyResumes(t *testing.T) {
	type reads = []cluster.Assignment
	recorded := cluster.Assignment{Epoch: 6, Failure: cluster.MoveFailure{Stranded: true}}
	timeout := context.DeadlineExceeded
	for _, c := range []struct {
		name      string
		complete  bool
		reportErr error
		reads     reads
		want      []string
	}{
		{"report in flight", true, timeout, reads{{Epoch: 5}, {Epoch: 5}}, []string{"report", "report"}},
		{"intact, epoch advanced", true, timeout, reads{{Epoch: 5}, {Epoch: 7}}, []string{"report", "resume"}},
		{"damaged, epoch advanced", false, timeout, reads{{Epoch: 5}, {Epoch: 7}}, []string{"report", "report"}},
		{"damaged, retried", false, nil, reads{{Epoch: 5}, {Epoch: 7}}, []string{"report", "resume"}},
		{"damaged, retried after a restart", false, nil, reads{recorded, {Epoch: 7}}, []string{"resume"}},
		{"a retry counts once", false, timeout, reads{recorded, {Epoch: 7}, {Epoch: 9}}, []string{"resume", "report"}},
		{"an earlier start was reported late", false, nil, reads{{Epoch: 5, Opened: true}}, []string{"resume"}},
	} {
		n := &strandedNode{stranding: store.Stranding{Epoch: 5, Complete: c.complete}, reportErr: c.reportErr}
		r := &opener{inbound: &inbound{m: &Mover{}}}
		r.m.cfg.Node = Node{Store: n, Control: n, Runtime: Goroutines(), CallTimeout: time.Minute}
		for _, n.assignment = range c.reads {
			_ = r.mayOpen(t.Context(), move.State{}, n) // it fails unless the copy resumes
		}
		if !slices.Equal(n.actions, c.want) {
			t.Errorf("%s: got %v, want %v", c.name, n.actions, c.want)
		}
	}
}

// installedNode has a copy that has not been started yet, and controllers that return a fixed assignment.
type installedNode struct {
	store.PartitionStore
	ControlPlane
	assignment *cluster.Assignment
}

func (installedNode) Copies() ([]store.Copy, error) { return []store.Copy{{Place: store.Active}}, nil }

func (n installedNode) ReadMove(context.Context, cluster.PartitionID, cluster.MoveID) (MoveView, error) {
	return MoveView{Assignment: n.assignment}, nil
}

func TestI1AMoveStartsNoServiceAfterItsOwnershipHasEnded(t *testing.T) {
	for name, c := range map[string]struct {
		assignment *cluster.Assignment
		want       error
	}{
		"still the owner": {&cluster.Assignment{Owner: "b", OwnerEpoch: 5}, nil},
		"topic deleted":   {nil, errAbandoned},
		"copy replaced":   {&cluster.Assignment{Owner: "b", OwnerEpoch: 5, Fresh: 9}, errAbandoned},
		"later ownership": {&cluster.Assignment{Owner: "b", OwnerEpoch: 6}, errAbandoned},
	} {
		n := installedNode{assignment: c.assignment}
		o := &opener{inbound: &inbound{m: &Mover{}}}
		o.m.cfg.Node = Node{ID: "b", Store: n, Control: n, Runtime: Goroutines(), CallTimeout: time.Minute}
		if err := o.mayOpen(t.Context(), move.State{Epoch: 5}, nil); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v, want %v", name, err, c.want)
		}
	}
}
