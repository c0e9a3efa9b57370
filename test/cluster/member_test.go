package cluster_test

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
)

// script calls the REST API of a follower in a secured cluster, with a token.
type script struct {
	*env
	http  *http.Client
	token string
}

func (e *env) script(name string, grant ...string) script {
	e.Helper()
	ca, err := os.ReadFile(filepath.Join(e.cluster.TLSDir("admin"), "ca.pem"))
	e.must(err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: roots}}}
	e.Cleanup(client.CloseIdleConnections)
	return script{e, client, e.token(name, grant...)}
}

// token grants permissions to a name, and returns its new token.
func (e *env) token(name string, grant ...string) string {
	e.Helper()
	return strings.TrimSpace(e.access(append([]string{"grant", name, "--token"}, grant...)...))
}

// call decodes a successful response into res, and otherwise returns an error with the status and the body.
func (s script) call(method, path string, res proto.Message) error {
	leader := s.leader()
	follower := s.cluster.Controllers[slices.IndexFunc(s.cluster.Controllers,
		func(p *harness.Process) bool { return p != leader })]
	req, err := http.NewRequestWithContext(s.ctx, method, "https://"+follower.Address+"/v1/cluster/members/"+path, nil)
	if err != nil {
		return err
	}
	req.Header.Set("Authorization", "Bearer "+s.token)
	answer, err := s.http.Do(req)
	if err != nil {
		return err
	}
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	if err != nil || answer.StatusCode != http.StatusOK {
		return fmt.Errorf("HTTP %d: %s (%v)", answer.StatusCode, text, err)
	}
	return protojson.Unmarshal(text, res)
}

// refused waits until a request fails with an error that contains want.
func (s script) refused(method, path, want string) {
	s.Helper()
	s.until(method+" "+path+" is refused with "+want, func() error {
		err := s.call(method, path, &planev1.GetMemberResponse{})
		return harness.Check(err != nil && strings.Contains(err.Error(), want), "got %v", err)
	})
}

// reaches polls a node's decommission until it has a state.
func (s script) reaches(node, state string) *planev1.GetDecommissionResponse {
	s.Helper()
	res := &planev1.GetDecommissionResponse{}
	s.until("the decommission of "+node+" is "+state, func() error {
		if err := s.call(http.MethodGet, node+"/decommission", res); err != nil {
			return err
		}
		return harness.Check(res.GetState().String() == "DECOMMISSION_STATE_"+state, "it is %v", res)
	})
	return res
}

// TestScriptPollsADrain follows every state of a decommission as a viewer, over TLS and through a follower.
func TestScriptPollsADrain(t *testing.T) {
	t.Parallel()
	e := startSecured(t, 3, 3)
	e.topic("orders", 6) // pauses rebalancing
	e.fill("orders", 6<<20)
	viewer, producer := e.script("poller", "--role", "viewer"), e.script("shop", "--produce", "orders")
	viewer.reaches("agent-1", "NONE")
	producer.refused(http.MethodGet, "agent-1", "GetMember requires the viewer role")
	producer.refused(http.MethodGet, "agent-1/decommission", "GetDecommission requires the viewer role")
	viewer.refused(http.MethodDelete, "agent-1/decommission", "requires the operator role")
	viewer.refused(http.MethodGet, "nobody/decommission", `"kind":"node"`)
	one := &planev1.GetMemberResponse{}
	e.until("the member is read", func() error { return viewer.call(http.MethodGet, "agent-2", one) })
	if m := one.GetMember(); m.GetNode().GetNodeId() != "agent-2" || m.GetOwned() != e.members()["agent-2"].GetOwned() {
		e.Errorf("agent-2 is %v", m)
	}

	e.does("cluster", "decommission", "agent-1", "--yes")
	blockers := viewer.reaches("agent-1", "BLOCKED").GetMember().GetDrainBlockers()
	if !slices.ContainsFunc(blockers, func(b *planev1.DrainBlocker) bool {
		return b.GetAct() && b.GetReason() == "paused"
	}) {
		e.Errorf("the blockers are %v", blockers)
	}
	e.does("cluster", "decommission", "agent-1", "--cancel")
	if by := viewer.reaches("agent-1", "CANCELLED").GetEnded().GetActor().GetName(); by != "admin" {
		e.Errorf("cancelled by %q", by)
	}

	e.set(&settings{CopyRatePerNode: new(uint64(8 << 10))}) // holds the drain for minutes
	e.does("cluster", "decommission", "agent-1", "--yes", "--reason", "old disk")
	e.does("cluster", "rebalance", "resume")
	if res := viewer.reaches("agent-1", "DRAINING"); res.GetMember().GetOwned() == 0 || res.GetEnded() != nil {
		e.Errorf("while draining: %v", res)
	}
	e.set(&settings{CopyRatePerNode: new(uint64(0))})
	viewer.reaches("agent-1", "COMPLETED")
	viewer.refused(http.MethodGet, "agent-1", "HTTP 404")

	// The outcome survives a change of leader, and a lost node is never reported as drained.
	e.must(e.cluster.Process("agent-2").Kill())
	e.does("cluster", "controllers", "transfer-leader")
	res := viewer.reaches("agent-1", "COMPLETED")
	if res.GetMember() != nil || res.GetStarted().GetReason() != "old disk" ||
		res.GetEnded().GetKind() != planev1.EventKind_EVENT_KIND_NODE_REMOVED {
		e.Errorf("after the removal: %v", res)
	}
	e.nodeIs("agent-2", planev1.NodeStatus_NODE_STATUS_DEAD)
	e.does("cluster", "decommission", "agent-2", "--yes")
	viewer.reaches("agent-2", "BLOCKED")
	e.does("cluster", "members", "forget", "agent-2", "--accept-loss")
	viewer.reaches("agent-2", "FORGOTTEN")
}
