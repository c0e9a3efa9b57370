package leader

import (
	"context"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/proto/naradnode/v1/nodev1connect"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// hosts fakes the API of all agents.
type hosts struct {
	nodev1connect.CopyServiceClient
	released int
	stopped  bool
	err      error
}

func (h *hosts) agent(string) Agent { return Agent{DirectoryServiceClient: h, CopyServiceClient: h} }

func (h *hosts) InspectDirectory(
	context.Context, *nodev1.InspectDirectoryRequest,
) (*nodev1.InspectDirectoryResponse, error) {
	if h.stopped {
		return nil, h.err
	}
	return &nodev1.InspectDirectoryResponse{Users: []string{"redis-server (process 812)"}}, h.err
}

func (*hosts) ListCopies(context.Context, *nodev1.ListCopiesRequest) (*nodev1.ListCopiesResponse, error) {
	return &nodev1.ListCopiesResponse{}, nil
}

func (h *hosts) ReleasePartition(
	context.Context, *nodev1.ReleasePartitionRequest,
) (*nodev1.ReleasePartitionResponse, error) {
	h.released++
	return &nodev1.ReleasePartitionResponse{Directory: "/var/lib/redis"}, h.err
}

// Adopting and releasing a directory are idempotent and atomic.
func TestADirectoryIsAdoptedAndReleased(t *testing.T) {
	h := &hosts{}
	inLabWith(t, 1, func(c *Config) { c.Agent = h.agent }, func(l *lab) {
		l.join("a", "b")
		l.pass(time.Minute)
		l.topic("orders", 2)
		l.has("a", "7")
		at := cluster.AdoptedDirectory{Node: "a", Path: "/var/lib/redis"}
		adopt := func(topic string, at cluster.AdoptedDirectory, dryRun bool) (*planev1.AdoptDirectoryResponse, error) {
			return l.leader().Directories.AdoptDirectory(l.ctx, &planev1.AdoptDirectoryRequest{
				Topic: topic, Store: "redis", NodeId: string(at.Node), Directory: at.Path, DryRun: dryRun,
			})
		}
		inTheWay := func(want string) {
			t.Helper()
			a, err := adopt("main", at, true)
			if err != nil || a.Revision != 0 || !strings.Contains(strings.Join(a.Hindrances, "; "), want) ||
				want == "" && len(a.Hindrances) > 0 {
				t.Errorf("%+v, %v; in the way should be %q", a, err, want)
			}
		}
		inTheWay("no other node has the store redis")
		l.has("b", "8")
		inTheWay("b has 8")
		l.has("b", "7")
		inTheWay("")
		if n := len(l.state().Topics); n != 1 {
			t.Fatalf("a dry run left %d topics", n)
		}

		h.err = cluster.Invalid("directory", "/var/lib/redis is empty")
		_, err := adopt("main", at, false)
		l.wants(cluster.ReasonInvalid, err)
		h.err = nil
		for _, dryRun := range []bool{false, false, true} {
			if a, err := adopt("main", at, dryRun); err != nil || a.Revision == 0 {
				t.Fatalf("dry run %t: %+v, %v", dryRun, a, err)
			}
		}
		l.refused(cluster.ReasonAlreadyExists)(adopt("main", cluster.AdoptedDirectory{Node: "a", Path: "/srv/redis"},
			false))
		l.refused(cluster.ReasonNotFound)(adopt("other", cluster.AdoptedDirectory{Node: "x", Path: "/srv/redis"},
			false))
		l.refused(cluster.ReasonAlreadyExists)(adopt("orders", at, false))

		release := func(topic string) (string, error) {
			res, err := l.leader().Directories.ReleaseDirectory(l.ctx, &planev1.ReleaseDirectoryRequest{Topic: topic})
			if len(res.GetDirectories()) != 1 {
				return "", err
			}
			return res.Directories[0].NodeId + ":" + res.Directories[0].Directory, err
		}
		l.refused(cluster.ReasonInvalid)(release("orders"))
		l.refused(cluster.ReasonBlocked)(release("main")) // not opened yet
		for _, a := range l.state().Assignments {
			if a.Owner == "a" && !a.Opened {
				l.open(a, 0)
			}
		}
		l.g.OK(l.leader().Moves.StartMove(l.ctx, &planev1.StartMoveRequest{Topic: "main", To: "b"}))
		l.refused(cluster.ReasonBlocked)(release("main"))
		if h.released > 0 {
			t.Error("an agent was asked to release what moves")
		}
		l.flip(l.moving()[0], true)
		e := l.refused(cluster.ReasonAlreadyExists)(adopt("main", at, true))
		if !strings.Contains(e.Error(), "has since moved to b") {
			t.Errorf("%v does not say where it is", e)
		}

		h.err = connect.NewError(connect.CodeUnavailable, "connection refused")
		e = l.refused(cluster.ReasonBlocked)(release("main"))
		if !strings.Contains(e.Error(), "the agent of node b does not answer") || len(l.state().Topics) != 2 {
			t.Errorf("forgotten before its agent let go, or the agent is not named: %v", e)
		}
		e = l.refused(cluster.ReasonBlocked)(adopt("other", cluster.AdoptedDirectory{Node: "a", Path: "/srv/x"}, true))
		if !strings.Contains(e.Error(), "the agent of node a does not answer") {
			t.Errorf("%v does not name the agent", e)
		}
		h.err = nil
		if where, err := release("main"); where != "b:/var/lib/redis" || err != nil {
			t.Errorf("released at %q: %v", where, err)
		}
		if e := l.refused(cluster.ReasonNotFound)(release("main")); !strings.Contains(e.Error(),
			"/var/lib/redis on b") {
			t.Errorf("%v does not say where it is", e)
		}
	})
}

// An unused directory is adopted only with --start. It may be an old copy, which the next move would serve in place of
// the running service's data.
func TestAdoptingAnUnusedDirectory(t *testing.T) {
	h := &hosts{stopped: true}
	inLabWith(t, 1, func(c *Config) { c.Agent = h.agent }, func(l *lab) {
		l.join("a")
		l.pass(time.Minute)
		l.has("a", "7")
		adopt := func(dryRun, start bool) (*planev1.AdoptDirectoryResponse, error) {
			return l.leader().Directories.AdoptDirectory(l.ctx, &planev1.AdoptDirectoryRequest{
				Topic: "main", Store: "redis", NodeId: "a", Directory: "/var/backups/redis", DryRun: dryRun,
				Start: start,
			})
		}
		for _, dryRun := range []bool{true, false} {
			_, err := adopt(dryRun, false)
			if e := l.wants(cluster.ReasonInvalid, err); !strings.Contains(e.Error(),
				"no process uses /var/backups/redis") {
				t.Errorf("%v does not say why", e)
			}
		}
		if a, err := adopt(true, true); err != nil || a.Revision != 0 || len(l.state().Topics) > 0 {
			t.Errorf("%+v, %v, and %d topics", a, err, len(l.state().Topics))
		}
		// Repeating the request succeeds, whether or not the service has started.
		var first uint64
		for i, start := range []bool{true, true, false} {
			a, err := adopt(false, start)
			if err != nil || a.Revision == 0 || i > 0 && a.Revision != first {
				t.Errorf("start %t: %+v, %v; the first had revision %d", start, a, err, first)
			}
			first = a.Revision
		}
	})
}
