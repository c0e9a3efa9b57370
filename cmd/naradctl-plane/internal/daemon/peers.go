package daemon

import (
	"context"
	"net/http"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/naradctl/naradctl-plane/consensus"
	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/rpc/dial"
	"github.com/naradctl/naradctl-plane/internal/rpc/failover"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/proto/naradplane/v1/planev1connect"
)

const (
	discoveryInterval = time.Second
	discoveryTimeout  = 3 * time.Second
	// discoveredFor is how long a discovered leader is trusted. By then its log has usually made it a known member.
	discoveredFor = 10 * time.Second
)

// discoveredLeader is the leader according to another controller.
type discoveredLeader struct {
	address string
	until   time.Time
}

// trustedControllers returns the addresses whose certificates have a controller's access.
func (n *controllerNode) trustedControllers() []string {
	addresses := append(n.addresses(), n.address)
	if leader := n.discovered.Load(); leader != nil && time.Now().Before(leader.until) {
		addresses = append(addresses, leader.address)
	}
	return addresses
}

// discoverLeader asks the known controllers for the leader whenever this controller has no leader, until ctx ends. A
// leader that joined while this controller was down is missing from the local replica, so access control would
// otherwise refuse the log entries that add the leader.
func (n *controllerNode) discoverLeader(ctx context.Context, backend consensus.Backend) {
	bound := &failover.Bound{Transport: dial.HTTP1(n.creds.Client(), discoveryTimeout, 1), Cluster: n.clusterHeader}
	client := &http.Client{Transport: bound, Timeout: discoveryTimeout}
	defer client.CloseIdleConnections()
	for turn := 0; backoff.Sleep(ctx, discoveryInterval); turn++ {
		peers := n.addresses()
		if len(peers) == 0 || !fsm.Get(n.machine, fsm.Reader.Access).Enforced || backend.Status().Leader != 0 {
			continue
		}
		peer := connect.NewClient(connecthttp.NewTransport(client, n.creds.Scheme()+"://"+peers[turn%len(peers)]))
		list, err := planev1connect.NewClusterServiceClient(peer).ListControllers(ctx,
			&planev1.ListControllersRequest{})
		if err != nil {
			continue // the next turn asks another controller
		}
		for _, c := range list.GetControllers() {
			if c.GetLeader() {
				n.discovered.Store(&discoveredLeader{c.GetController().GetAddress(), time.Now().Add(discoveredFor)})
			}
		}
	}
}
