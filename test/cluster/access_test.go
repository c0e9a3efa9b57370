package cluster_test

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/naradctl/naradctl-plane/internal/rpc/frames"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/proto/naradnode/v1/nodev1connect"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/proto/naradplane/v1/planev1connect"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
)

func startSecured(t *testing.T, controllers, agents int) *env {
	t.Helper()
	return startWith(t, controllers, agents, func(o *harness.Options) {
		o.Secured, o.ControllerArgs = true, slices.Concat(o.ControllerArgs, patient)
	})
}

func (e *env) access(args ...string) string {
	e.Helper()
	out, err := e.cluster.CLI(e.ctx, append([]string{"cluster", "access"}, args...)...)
	e.must(err)
	return out
}

// followAdmitAdvice starts an agent, waits for its refusal, and runs the command that the refusal names.
func (e *env) followAdmitAdvice(p *harness.Process) {
	e.Helper()
	e.must(p.Start())
	advice := regexp.MustCompile(`naradctl-plane cluster access (admit ` + p.Name + ` --host [\d.]+)`)
	var command [][]byte
	e.until(p.Name+" is refused", func() error {
		resp, err := e.cluster.Get(e.ctx, p.Address, "/readyz")
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		text, err := io.ReadAll(resp.Body)
		if resp.StatusCode == http.StatusOK {
			return harness.Fatal(errors.New("it joined without an admission"))
		}
		command = advice.FindSubmatch(text)
		return errors.Join(err, harness.Check(command != nil, "%s", text))
	})
	e.access(strings.Fields(string(command[1]))...)
	e.must(e.cluster.WaitReady(e.ctx, p))
}

// TestSecuredClusterChangesItsHosts: with access control enforced, a node joins from a new host, moves to another
// one, and exits when it is decommissioned.
func TestSecuredClusterChangesItsHosts(t *testing.T) {
	t.Parallel()
	e := startSecured(t, 1, 2)
	e.create("orders", 3)
	e.trafficEvery("orders", 50*time.Millisecond)
	p, err := e.cluster.PrepareAgent("agent-3")
	e.must(err)
	e.followAdmitAdvice(p)
	if list := e.access("list"); strings.Contains(list, "node:") {
		t.Errorf("an admission can be used twice:\n%s", list)
	}

	e.must(p.Stop(time.Minute))
	backup := t.TempDir()
	e.must(harness.CopyDir(backup, p.DataDir))
	moved := harness.FreeHostAddress()
	p.Args[slices.Index(p.Args, p.Listen)] = moved
	p.Address, p.Listen = moved, moved
	e.must(e.cluster.Certify(p))
	e.followAdmitAdvice(p)

	e.must2(e.cluster.CLI(e.ctx, "cluster", "decommission", p.Name, "--wait", "--yes"))
	e.until("the decommissioned agent exits", func() error { return harness.Check(!p.Running(), "it runs") })
	e.must(p.Err())

	// A copy of its disk that predates the decommission neither rejoins nor accepts records.
	p.Args[slices.Index(p.Args, p.DataDir)] = backup
	e.must(p.Start())
	e.until("the removed node refuses producers", func() error {
		_, err := e.cluster.Data(p.Address).Produce(e.ctx,
			&nodev1.ProduceRequest{Topic: "unused", Records: []*nodev1.ProduceRecord{{Value: []byte("x")}}})
		return harness.Check(err != nil && strings.Contains(err.Error(), "not a member"), "%v", err)
	})
	e.verdict()
}

// TestSecuredControllerAcceptsANewLeader: a controller joins from a new host and becomes the leader while another one
// is down. That one has never heard of it, and still catches up.
func TestSecuredControllerAcceptsANewLeader(t *testing.T) {
	t.Parallel()
	e := startSecured(t, 3, 1)
	down := e.cluster.Controllers[2]
	e.must(down.Stop(time.Minute))
	e.must2(e.cluster.AddController("ctl-4"))
	e.must(e.cluster.API.AwaitVoters(e.ctx, 4))
	e.until("the new controller leads", func() error {
		_, err := harness.Call(e.ctx, e.cluster.API, harness.Clients.TransferLeadership,
			&planev1.TransferLeadershipRequest{To: "ctl-4"})
		return err
	})
	e.must(e.cluster.StartAgain(e.ctx, down))
}

// bearer is an HTTP client that authenticates with a token.
type bearer struct {
	*http.Transport
	token string
}

func (b bearer) Do(r *http.Request) (*http.Response, error) {
	r.Header.Set("Authorization", "Bearer "+b.token)
	return b.RoundTrip(r)
}

// TestRevocationEndsOpenCalls: a token survives a role change, and revoking it ends watches and waiting consumes.
func TestRevocationEndsOpenCalls(t *testing.T) {
	t.Parallel()
	e := startSecured(t, 1, 1)
	e.topic("orders", 1)
	// A token grant keeps the listeners open to clients without a certificate.
	e.access("grant", "other", "--role", "viewer", "--token")
	token := strings.TrimSpace(e.access("grant", "ci", "--consume", "orders", "--token", "--until", "1h"))
	if out := e.access("grant", "ci", "--role", "viewer", "--consume", "orders"); !strings.Contains(out,
		"valid until") {
		t.Errorf("the role change does not keep the token and its expiry: %s", out)
	}
	ca, err := os.ReadFile(filepath.Join(e.cluster.TLSDir("ctl-1"), "ca.pem"))
	e.must(err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	transport := func(name string, p *harness.Process) *connect.Client {
		client := bearer{&http.Transport{
			TLSClientConfig: &tls.Config{RootCAs: roots}, ForceAttemptHTTP2: name == "gRPC",
		}, token}
		t.Cleanup(client.CloseIdleConnections)
		url := "https://" + p.Address
		over := &frames.Transport{HTTP: client, URL: url, Next: connecthttp.NewTransport(client, url)}
		switch name {
		case "gRPC":
			over.Next = connecthttp.NewTransport(client, url, connecthttp.WithGRPC())
		case "frames":
			over.MaxBytes = 1 << 20
		}
		return connect.NewClient(over)
	}
	ended := make(chan error, 6)
	for _, name := range []string{"Connect", "gRPC", "frames"} {
		data := nodev1connect.NewDataServiceClient(transport(name, e.cluster.Agents[0]))
		consume := func(wait time.Duration) error {
			_, err := data.Consume(e.ctx, &nodev1.ConsumeRequest{
				Topic: "orders", Group: "g", Wait: durationpb.New(wait),
			})
			return err
		}
		e.until("the agent knows the token", func() error { return consume(0) })
		go func() { ended <- consume(30 * time.Second) }()
		nodes := planev1connect.NewNodeServiceClient(transport(name, e.cluster.Controllers[0]))
		watch, err := nodes.WatchRoutes(e.ctx, &planev1.WatchRoutesRequest{})
		e.must(err)
		e.must2(watch.Receive())
		go func() {
			for err == nil {
				_, err = watch.Receive()
			}
			ended <- err
		}()
	}
	e.access("revoke", "ci")
	for range cap(ended) {
		if err := <-ended; connect.CodeOf(err) != connect.CodePermissionDenied {
			t.Fatalf("an open call ended with %v", err)
		}
	}
}

// TestUnregisteredDirectoryAcceptsNothing: an agent is refused on an empty mount point, and starts there again while
// the controllers are down. With its disk back, it serves without them.
func TestUnregisteredDirectoryAcceptsNothing(t *testing.T) {
	t.Parallel()
	e := start(t, 1, 1, patient...)
	e.topic("orders", 1)
	agent, disk := e.cluster.Agents[0], filepath.Join(t.TempDir(), "disk")
	e.must(agent.Stop(time.Minute))
	e.must(os.Rename(agent.DataDir, disk))
	e.must(agent.Start())
	e.until("the agent is refused", func() error { return harness.Check(!agent.Running(), "it runs") })
	e.must(e.cluster.Controllers[0].Kill())
	produce := func() error {
		_, err := e.cluster.Data(agent.Address).Produce(e.ctx,
			&nodev1.ProduceRequest{Topic: "orders", Records: []*nodev1.ProduceRecord{{Value: []byte("x")}}})
		return err
	}

	e.must(agent.Start())
	e.until("the agent gives up on the controllers", func() error {
		return e.ready(agent, http.StatusServiceUnavailable, "no state of the cluster yet")
	})
	if err := produce(); err == nil || !strings.Contains(err.Error(), "disk is mounted") {
		t.Errorf("produce on the empty mount point: %v", err)
	}

	e.must(agent.Kill())
	e.must(os.RemoveAll(agent.DataDir))
	e.must(os.Rename(disk, agent.DataDir))
	e.must(agent.Start())
	e.until("the registered directory accepts records", produce)
}

// TestCopyingRecordsNeedsTheirSource: an operator cannot read a topic by copying it to one that it may consume.
func TestCopyingRecordsNeedsTheirSource(t *testing.T) {
	t.Parallel()
	e := startSecured(t, 1, 1)
	e.topic("payroll", 1)
	e.access("grant", "other", "--role", "viewer", "--token")
	token := filepath.Join(t.TempDir(), "token")
	e.must(os.WriteFile(token,
		[]byte(e.access("grant", "ops", "--role", "operator", "--consume", "ops-*", "--token")), 0o600))
	operator := func(args ...string) error {
		_, err := e.cluster.CLI(e.ctx, append(args, "--token-file", token)...)
		return err
	}
	refused := func(source string, args ...string) {
		t.Helper()
		if err := operator(args...); err == nil || !strings.Contains(err.Error(), "may not consume topic "+source) {
			t.Errorf("%v: %v", args, err)
		}
	}
	refused("payroll", "topic", "create", "ops-copy", "--follow", "payroll")
	e.must(operator("topic", "create", "ops-near", "--partitions", "1", "--parent", "payroll"))
	e.until("the operator follows its own topic", func() error {
		return operator("topic", "create", "archive", "--follow", "ops-near")
	})
	fill := []string{"topic", "fill", "ops-near", "--from", "archive"}
	e.until("a dry run copies nothing and is allowed", func() error { return operator(append(fill, "--dry-run")...) })
	refused("archive", fill...)
	e.access("grant", "ops", "--role", "operator", "--consume", "archive")
	e.until("the fill is allowed", func() error { return operator(fill...) })
}
