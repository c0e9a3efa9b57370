package failover

import (
	"bytes"
	"context"
	"io"
	"net/http"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/proto/naradplane/v1/planev1connect"
)

// statuses answers by host name: "leader" has a leader, "hung" never responds, and any other has no leader.
type statuses struct{ asked []string }

func (s *statuses) RoundTrip(r *http.Request) (*http.Response, error) {
	s.asked = append(s.asked, r.URL.Host)
	status := &planev1.GetClusterStatusResponse{
		ClusterId: r.URL.Host, Verdict: planev1.ClusterVerdict_CLUSTER_VERDICT_NO_LEADER,
	}
	switch r.URL.Host {
	case "hung":
		<-r.Context().Done()
		return nil, r.Context().Err()
	case "leader":
		status.Verdict = planev1.ClusterVerdict_CLUSTER_VERDICT_DEGRADED
	}
	body, err := proto.Marshal(status)
	return &http.Response{
		StatusCode: http.StatusOK, Header: http.Header{"Content-Type": {"application/proto"}},
		Body: io.NopCloser(bytes.NewReader(body)), Request: r,
	}, err
}

func TestTheLeadersStatusWins(t *testing.T) {
	for name, c := range map[string]struct {
		addresses []string
		timeout   time.Duration
		want      string
		next      []string // the addresses of a second call
	}{
		"minority first":       {[]string{"a", "hung", "leader"}, time.Minute, "leader", []string{"leader"}},
		"no leader":            {[]string{"a", "b"}, time.Minute, "a", []string{"a", "b"}},
		"the others are down":  {[]string{"a", "hung"}, time.Minute, "a", []string{"a"}},
		"the caller times out": {[]string{"a", "hung"}, time.Second, "a", []string{"a"}},
	} {
		synctest.Test(t, func(t *testing.T) {
			servers, pool := &statuses{}, NewPool(c.addresses)
			pool.mu.current = c.addresses[0]
			client := planev1connect.NewClusterServiceClient(connect.NewClient(Transport{Party: &Party{
				Conns: NewConns(servers, false), Pool: pool, Patience: time.Hour,
				Pick:    func(context.Context, proto.Message) ([]string, error) { return pool.ForCalls(), nil },
				Timeout: func(proto.Message) time.Duration { return 5 * time.Second },
			}}))
			for range 2 {
				servers.asked = nil
				ctx, cancel := context.WithTimeout(t.Context(), c.timeout)
				status, err := client.GetClusterStatus(ctx, &planev1.GetClusterStatusRequest{})
				cancel()
				if err != nil || status.GetClusterId() != c.want {
					t.Errorf("%s: got the status of %q (%v), want that of %q", name, status.GetClusterId(), err, c.want)
				}
			}
			if !slices.Equal(servers.asked, c.next) {
				t.Errorf("%s: the second call asked %q, want %q", name, servers.asked, c.next)
			}
		})
	}
}
