package setup

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/naradctl/naradctl-plane/cmd/naradctl-plane/internal/setup/plan"
	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// silentAfter is the heartbeat age at which an agent counts as down.
const silentAfter = 10 * time.Second

// admin runs a CLI command and returns its output. args is a "topic" command or a subcommand of "cluster". admin
// prefers a controller's host, whose certificate has full access, and falls back to the workstation's saved context.
func (r *run) admin(ctx context.Context, args ...string) (text string, err error) {
	err = errors.New("no listed host runs a controller")
	for i, h := range r.hosts {
		if h.Daemons[plan.Controller].Running {
			if text, err = h.clusterCommand(ctx, args...); err == nil {
				r.hosts[0], r.hosts[i] = h, r.hosts[0] // ask this host first from now on
				return text, nil
			}
		}
	}
	if r.input.ContextSaved {
		text, localErr := r.Command(ctx, append(clusterArguments(args), "--context="+r.local.name))
		if localErr == nil {
			return text, nil
		}
		err = fmt.Errorf("%w; from this machine: %w", err, localErr)
	}
	return "", err
}

func clusterArguments(args []string) []string {
	if args[0] != "topic" {
		args = append([]string{"cluster"}, args...)
	}
	return slices.Concat(args, []string{"--timeout=8s", "--output=json"})
}

// clusterCommand runs a command against the host's controller. The empty environment hides root's own contexts.
func (h *host) clusterCommand(ctx context.Context, args ...string) (string, error) {
	return h.run(ctx, contactTimeout, "env -i "+plan.BinaryFile+words(clusterArguments(args)...)+words(
		"--addr="+h.Daemons[plan.Controller].Config.Advertise,
		"--tls-ca="+plan.CAFile, "--tls-cert="+plan.CertificateFile, "--tls-key="+plan.KeyFile), nil)
}

func (r *run) query(ctx context.Context, response proto.Message, args ...string) error {
	text, err := r.admin(ctx, args...)
	if err != nil {
		return err
	}
	return protojson.UnmarshalOptions{DiscardUnknown: true}.Unmarshal([]byte(text), response)
}

// view returns the members and their health.
func (r *run) view(ctx context.Context) (*plan.Cluster, error) {
	var controllers planev1.ListControllersResponse
	var nodes planev1.ListMembersResponse
	if err := r.query(ctx, &controllers, "controllers", "list"); err != nil {
		return nil, err
	}
	if err := r.query(ctx, &nodes, "members"); err != nil {
		return nil, err
	}
	c := &plan.Cluster{Members: map[plan.Daemon][]plan.Member{}, Admitted: map[plan.Daemon][]string{}}
	for _, s := range controllers.GetControllers() {
		c.Members[plan.Controller] = append(c.Members[plan.Controller], controllerHealth(s))
	}
	for _, m := range nodes.GetMembers() {
		c.Members[plan.Agent] = append(c.Members[plan.Agent], agentHealth(m))
	}
	return c, nil
}

// viewWithAdmissions is view with Admitted. It reads the admissions first, because joining deletes them.
func (r *run) viewWithAdmissions(ctx context.Context) (*plan.Cluster, error) {
	var access planev1.ListAccessResponse
	if err := r.query(ctx, &access, "access", "list"); err != nil {
		return nil, err
	}
	c, err := r.view(ctx)
	if err != nil {
		return nil, err
	}
	c.Granted = len(access.GetGrants()) > 0
	prefixes := map[plan.Daemon]string{plan.Controller: cluster.ControllerAdmission, plan.Agent: cluster.NodeAdmission}
	for _, g := range access.GetGrants() {
		for d, prefix := range prefixes {
			if name, ok := strings.CutPrefix(g.GetName(), prefix); ok {
				c.Admitted[d] = append(c.Admitted[d], name)
			}
		}
	}
	return c, nil
}

// maxLag allows for the entries in flight in a busy cluster.
const maxLag = 100

func controllerHealth(s *planev1.ControllerState) plan.Member {
	m := plan.Member{Name: s.GetController().GetName(), Address: s.GetController().GetAddress(), Down: !s.GetActive()}
	switch {
	case m.Down:
		m.Problem = "does not respond to the leader"
	case s.GetController().GetLearner(), s.GetLagEntries() > maxLag:
		m.Problem = "has not caught up"
	}
	return m
}

func agentHealth(e *planev1.Member) plan.Member {
	n, partitions := e.GetNode(), e.GetPartitionHealth()
	m := plan.Member{
		Name: n.GetNodeId(), Address: n.GetAddress(), Incarnation: n.GetIncarnation(),
		Down: n.GetStatus() == planev1.NodeStatus_NODE_STATUS_DEAD,
	}
	switch unserved := partitions.GetUnavailable() + partitions.GetUnknown(); {
	case m.Down, e.GetHeartbeatAge() == nil, e.GetHeartbeatAge().AsDuration() > silentAfter:
		m.Problem = "does not report to the leader"
	case unserved > 0:
		m.Problem = fmt.Sprintf("does not serve %d of its partitions", unserved)
	}
	return m
}

// await polls the cluster until check accepts its view.
func (r *run) await(ctx context.Context, check func(*plan.Cluster) error) (*plan.Cluster, error) {
	deadline := time.Now().Add(r.Wait)
	for {
		c, err := r.view(ctx)
		if err == nil {
			err = check(c)
		}
		if err == nil || time.Now().After(deadline) || !backoff.Sleep(ctx, 300*time.Millisecond) {
			return c, err
		}
	}
}

// healthy returns an error unless a daemon is a healthy member.
func healthy(c *plan.Cluster, d plan.Daemon, name string) error {
	switch m, ok := c.Member(d, name); {
	case !ok:
		return fmt.Errorf("the %s %s has not joined", d, name)
	case m.Problem != "":
		return fmt.Errorf("the %s %s %s", d, name, m.Problem)
	}
	return nil
}

// othersHealthy returns an error if a daemon of kind d other than except is unhealthy, because a restart would add to
// that outage. It checks all controllers, but only the agents on the listed hosts.
func (r *run) othersHealthy(c *plan.Cluster, d plan.Daemon, except string) (problems error) {
	for _, m := range c.Members[d] {
		listed := slices.ContainsFunc(r.hosts, func(h *host) bool { return h.Name(d) == m.Name })
		if m.Name != except && (listed || d == plan.Controller) {
			problems = errors.Join(problems, healthy(c, d, m.Name))
		}
	}
	return problems
}
