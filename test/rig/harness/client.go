package harness

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	messages "github.com/naradctl/naradctl-plane/internal/rpc/wire"
	"github.com/naradctl/naradctl-plane/proto/naradnode/v1/nodev1connect"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/proto/naradplane/v1/planev1connect"
)

// wire holds the scheme and the HTTP clients for reaching daemons.
type wire struct {
	scheme string
	calls  *http.Client
	// brief has a short timeout.
	brief *http.Client
	// flags are the matching CLI flags.
	flags []string
}

func newWire(scheme string, credentials *tls.Config, flags ...string) *wire {
	t := &http.Transport{
		DialContext:         (&net.Dialer{Timeout: 2 * time.Second}).DialContext,
		MaxIdleConnsPerHost: 64,
		IdleConnTimeout:     30 * time.Second,
		TLSClientConfig:     credentials,
	}
	return &wire{scheme, &http.Client{Transport: t}, &http.Client{Transport: t, Timeout: 5 * time.Second}, flags}
}

var plain = newWire("http", nil)

// Dialer makes the clients of one cluster. A zero or nil Dialer uses plain HTTP.
type Dialer struct{ secured atomic.Pointer[wire] }

// Secure switches to TLS with these credentials. Existing APIs, loads and watchers use them from their next call on.
func (d *Dialer) Secure(credentials *tls.Config) { d.secured.Store(newWire("https", credentials)) }

func (d *Dialer) wire() *wire {
	if d == nil {
		return plain
	}
	return cmp.Or(d.secured.Load(), plain)
}

// Reach returns the CLI flags for connecting to the given controllers.
func (d *Dialer) Reach(addresses ...string) []string {
	return slices.Concat([]string{"--addr", strings.Join(addresses, ",")}, d.wire().flags)
}

func (d *Dialer) connectTo(address string) *connect.Client {
	w := d.wire()
	return connect.NewClient(connecthttp.NewTransport(w.calls, w.scheme+"://"+address))
}

// Data returns the data service of an agent.
func (d *Dialer) Data(address string) nodev1connect.DataServiceClient {
	return nodev1connect.NewDataServiceClient(d.connectTo(address))
}

// Log returns the log service of an agent.
func (d *Dialer) Log(address string) nodev1connect.LogServiceClient {
	return nodev1connect.NewLogServiceClient(d.connectTo(address))
}

// Clients are the services of one controller.
type Clients struct {
	planev1connect.ClusterServiceClient
	planev1connect.TopicServiceClient
	planev1connect.NodeServiceClient
	planev1connect.DirectoryServiceClient
}

// ClientsOf returns the services of one controller.
func (d *Dialer) ClientsOf(address string) Clients {
	c := d.connectTo(address)
	return Clients{planev1connect.NewClusterServiceClient(c), planev1connect.NewTopicServiceClient(c),
		planev1connect.NewNodeServiceClient(c), planev1connect.NewDirectoryServiceClient(c)}
}

// API calls the controllers, whichever answers.
type API struct {
	dialer    *Dialer
	addresses atomic.Pointer[[]string]
}

// NewAPI returns an API over the addresses.
func (d *Dialer) NewAPI(addresses []string) *API {
	a := &API{dialer: d}
	a.SetAddresses(addresses)
	return a
}

// SetAddresses replaces the addresses.
func (a *API) SetAddresses(addresses []string) { a.addresses.Store(&addresses) }

// Call asks one controller after the other until one answers: with a result, or with a domain
// error other than NO_LEADER. It gives up when ctx ends.
func Call[Q, R any](
	ctx context.Context, a *API, method func(Clients, context.Context, *Q) (*R, error), req *Q,
) (*R, error) {
	var last error
	for {
		for _, address := range *a.addresses.Load() {
			attempt, cancel := context.WithTimeout(ctx, 5*time.Second)
			v, err := method(a.dialer.ClientsOf(address), attempt, req)
			cancel()
			if err == nil {
				return v, nil
			}
			last = messages.ErrorFromConnect(err)
			if r := cluster.ReasonOf(last); r != 0 && r != cluster.ReasonNoLeader {
				return nil, last
			}
		}
		if !backoff.Sleep(ctx, 50*time.Millisecond) {
			return nil, fmt.Errorf("%w: %w", ctx.Err(), last)
		}
	}
}

// Status returns the cluster's status.
func (a *API) Status(ctx context.Context) (*planev1.GetClusterStatusResponse, error) {
	return Call(ctx, a, Clients.GetClusterStatus, &planev1.GetClusterStatusRequest{})
}

// Members returns the members by id.
func (a *API) Members(ctx context.Context) (map[string]*planev1.Member, error) {
	resp, err := Call(ctx, a, Clients.ListMembers, &planev1.ListMembersRequest{})
	out := map[string]*planev1.Member{}
	for _, m := range resp.GetMembers() {
		out[m.GetNode().GetNodeId()] = m
	}
	return out, err
}

// Moves returns the moves; with history the ended ones too.
func (a *API) Moves(ctx context.Context, history bool) (*planev1.ListMovesResponse, error) {
	return Call(ctx, a, Clients.ListMoves, &planev1.ListMovesRequest{History: history})
}

// CreateTopic creates a topic.
func (a *API) CreateTopic(ctx context.Context, name string, partitions uint32) (*planev1.Topic, error) {
	resp, err := Call(ctx, a, Clients.CreateTopic, &planev1.CreateTopicRequest{
		Name: name, Partitions: partitions, RequestId: "create-" + name,
	})
	return resp.GetTopic(), err
}

// Assignments returns a topic's assignments by index.
func (a *API) Assignments(ctx context.Context, topic string) ([]*planev1.Assignment, error) {
	resp, err := Call(ctx, a, Clients.DescribeTopic, &planev1.DescribeTopicRequest{Name: topic})
	return resp.GetAssignments(), err
}

// AwaitOpen waits until all partitions of a topic are open at their owners.
func (a *API) AwaitOpen(ctx context.Context, topic string) error {
	return Poll(ctx, "all partitions of "+topic+" are open", func() error {
		as, err := a.Assignments(ctx, topic)
		if err != nil {
			return err
		}
		for _, x := range as {
			if !x.GetOpened() {
				return fmt.Errorf("%s/%d is not open", topic, x.GetPartition().GetIndex())
			}
		}
		return nil
	})
}

// Assignment is a linearizable read of a partition and of one move of it.
func (a *API) Assignment(
	ctx context.Context, topicID uint64, index uint32, move uint64,
) (*planev1.GetAssignmentResponse, error) {
	return Call(ctx, a, Clients.GetAssignment,
		&planev1.GetAssignmentRequest{TopicId: topicID, Index: index, MoveId: move})
}

// StartMove sets the target of a partition and returns the move's id.
func (a *API) StartMove(ctx context.Context, topic string, index uint32, to string) (uint64, error) {
	resp, err := Call(ctx, a, Clients.StartMove, &planev1.StartMoveRequest{Topic: topic, Index: index, To: to})
	return resp.GetAssignment().GetMoveId(), err
}

// UpdateSettings changes the settings that are set.
func (a *API) UpdateSettings(ctx context.Context, s *planev1.Settings) error {
	_, err := Call(ctx, a, Clients.UpdateSettings, &planev1.UpdateSettingsRequest{Settings: s})
	return err
}

// Leader returns the name of the leading controller.
func (a *API) Leader(ctx context.Context) (string, error) {
	var name string
	err := Poll(ctx, "a controller leads", func() error {
		s, err := a.Status(ctx)
		if err != nil {
			return err
		}
		if name = s.GetLeader(); name == "" {
			return errors.New("no leader")
		}
		return nil
	})
	return name, err
}

// QueuesEmpty returns an error that names each agent with a non-empty ingress queue.
func (a *API) QueuesEmpty(ctx context.Context) error {
	members, err := a.Members(ctx)
	for id, m := range members {
		err = errors.Join(err, Check(m.GetIngressRecords() == 0, "%s holds %d records", id, m.GetIngressRecords()))
	}
	return err
}

// AwaitVoters waits until there are n voters and no learners.
func (a *API) AwaitVoters(ctx context.Context, n uint32) error {
	return Poll(ctx, fmt.Sprintf("%d voters", n), func() error {
		s, err := a.Status(ctx)
		return errors.Join(err, Check(s.GetVoters() == n && s.GetLearners() == 0, "%d voters, %d learners",
			s.GetVoters(), s.GetLearners()))
	})
}

func isCompacted(err error) bool {
	return cluster.ReasonOf(messages.ErrorFromConnect(err)) == cluster.ReasonRevisionCompacted
}
