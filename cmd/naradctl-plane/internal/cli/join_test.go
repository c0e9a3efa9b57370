package cli

import (
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

func TestJoinIsDeniedOnlyByAllControllers(t *testing.T) {
	lagging, current := serveAnswers(t), serveAnswers(t)
	lagging.mu.Lock()
	lagging.err = cluster.Errorf(cluster.ReasonForbidden, "ctl-4 has no grant")
	lagging.mu.Unlock()
	current.script(&planev1.AddControllerResponse{ClusterId: "joined"})
	req := &planev1.AddControllerRequest{Name: "ctl-4"}

	res, err := joinCluster(t.Context(), []string{lagging.address, current.address}, nil, req)
	if err != nil || res.GetClusterId() != "joined" {
		t.Errorf("one controller knows of the admission: got %v, %v", res, err)
	}
	_, err = joinCluster(t.Context(), []string{lagging.address}, nil, req)
	if cluster.ReasonOf(err) != cluster.ReasonForbidden {
		t.Errorf("no controller knows of the admission: got %v", err)
	}
}
