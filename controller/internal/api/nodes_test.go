package api

import (
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// A lagging new leader must not refuse an agent as foreign: it may not have applied the restore record yet, and the
// agent would exit.
func TestForeignClusterCheckUsesCurrentState(t *testing.T) {
	l := newLab(t, 2, fsm.Options{}, nil)
	l.join(1, "b")
	l.g.Lag(2)
	l.topic(1, "t", 1)
	l.g.Lead(2)
	done := make(chan error, 1)
	go func() {
		_, err := l.nodes(2).RegisterNode(l.ctx, &planev1.RegisterNodeRequest{
			NodeId: "a", StoreId: "store-a", Incarnation: 1, Address: "a.example:7000", ClusterId: "another",
		})
		done <- err
	}()
	select {
	case err := <-done:
		t.Fatalf("a leader that is behind answered: %v", err)
	case <-time.After(300 * time.Millisecond):
	}
	l.g.Catch(2)
	l.refused(cluster.ReasonForeignStore, <-done)
}
