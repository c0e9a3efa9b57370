package dataplane

import (
	"context"
	"errors"
	"net/http"
	"syscall"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/test/rig/eventually"
)

// appendPath is a way on which the records that node a accepts reach their owner.
type appendPath struct {
	owner string
	// rerouted means that the records' own partition has a dead owner.
	rerouted bool
}

var appendPaths = map[string]appendPath{
	"local": {"a", false}, "remote": {"b", false}, "rerouted-local": {"a", true}, "rerouted-remote": {"b", true},
}

// checkStaysQueued produces records while fail makes their owner's appends fail, first the direct one and then those
// of the queue. The records must stay queued, and arrive once the owner has recovered.
func checkStaysQueued(t *testing.T, path appendPath, fail func(owner *testNode) (restore func())) {
	cfg := DefaultConfig()
	cfg.RerouteAfter = 1
	c := newCluster(t, cfg, "a", "b")
	owners := []string{path.owner}
	if path.rerouted {
		c.apply(nodeChange("dead", c.nodes["b"].server.Listener.Addr().String(), cluster.NodeDead))
		owners = []string{"dead", path.owner}
	}
	partitions := uint32(len(owners))
	p := cluster.PartitionID{Topic: c.topic("orders", owners...), Index: partitions - 1}
	a, want := c.nodes["a"], numbered("r", 3)
	restore := fail(c.nodes[path.owner])
	a.produce("orders", keyFor(0, partitions), want...)
	stats := &a.svc.Stats
	eventually.Holds(t, "repeated appends", func() bool {
		queued, _ := a.svc.Depth()
		return stats.Refused.Load() >= 3 || queued == 0
	})
	if queued, _ := a.svc.Depth(); queued != 3 || stats.Delivered.Load() != 0 {
		t.Fatalf("of 3 refused records, %d are queued and %d count as delivered", queued, stats.Delivered.Load())
	}
	restore()
	c.nodes[path.owner].holds(p, want...)
	a.delivers()
}

func TestI2RefusedRecordsStayQueued(t *testing.T) {
	refusals := map[string]error{
		"disk-error": syscall.EIO, "disk-full": syscall.ENOSPC, "timeout": context.DeadlineExceeded,
		"cancelled": context.Canceled, "no-message": errors.New(""),
	}
	for _, reason := range cluster.Reasons() {
		refusals[reason.String()] = cluster.Errorf(reason, "refused")
	}
	for name, refusal := range refusals {
		for pathName, path := range appendPaths {
			t.Run(name+"/"+pathName, func(t *testing.T) {
				t.Parallel()
				checkStaysQueued(t, path, func(owner *testNode) func() {
					owner.refusal.Store(&refusal)
					return func() { owner.refusal.Store(nil) }
				})
			})
		}
	}
}

func TestI2RecordsWithAnUnknownOutcomeStayQueued(t *testing.T) {
	answer := func(results ...*nodev1.PartitionAppendResult) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) {
			body, _ := proto.Marshal(&nodev1.AppendResponse{Results: results}) // the message is valid
			w.Header().Set("Content-Type", "application/proto")
			_, _ = w.Write(body)
		}
	}
	status := func(code int) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(code) }
	}
	for name, handler := range map[string]http.HandlerFunc{
		"no-reply":       func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) },
		"unavailable":    status(http.StatusServiceUnavailable),
		"forbidden":      status(http.StatusForbidden),
		"no-result":      answer(),
		"two-results":    answer(&nodev1.PartitionAppendResult{}, &nodev1.PartitionAppendResult{}),
		"unknown-reason": answer(&nodev1.PartitionAppendResult{Reason: "OF_A_LATER_RELEASE"}),
	} {
		for _, pathName := range []string{"remote", "rerouted-remote"} {
			t.Run(name+"/"+pathName, func(t *testing.T) {
				t.Parallel()
				checkStaysQueued(t, appendPaths[pathName], func(owner *testNode) func() {
					serving := owner.swapHandler(handler)
					return func() { owner.swapHandler(serving) }
				})
			})
		}
	}
}

func (n *testNode) swapHandler(h http.Handler) (previous http.Handler) {
	n.handler.Lock()
	defer n.handler.Unlock()
	previous, n.handler.Handler = n.handler.Handler, h
	return previous
}
