package daemon

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"slices"
	"sync"

	"github.com/naradctl/naradctl-plane/controller"
	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/dial"
	"github.com/naradctl/naradctl-plane/internal/rpc/failover"
)

const (
	// dialsPath is the route on which a controller dials daemons for the leader. Only controllers have access.
	dialsPath = "/controller/v1/dials"
	// maxDialTargets and maxDialsBytes bound one request.
	maxDialTargets = 64
	maxDialsBytes  = 16 << 10
)

// dialTarget names a member of the cluster. A request carries names instead of addresses, so that a caller cannot make
// a controller dial hosts outside the cluster. Names also keep the request small, for links that drop large packets.
type dialTarget struct {
	Node       cluster.NodeID         `json:"node,omitempty"`
	Controller cluster.ControllerName `json:"controller,omitempty"`
}

type dialsRequest struct {
	Targets []dialTarget `json:"targets"`
}

type dialsResponse struct {
	Reached []bool `json:"reached"`
	Healthy bool   `json:"healthy"`
}

// dialFrom returns the controller's Config.DialFrom. The function uses dedicated connections, so that a large message
// cannot block a request. The connections stay open, and therefore still work during a fault that prevents new dials.
func (n *controllerNode) dialFrom() func(context.Context, string, []controller.Daemon) ([]bool, bool, error) {
	peers := &failover.Bound{Transport: dial.HTTP2(n.creds.Client(), dialBackTimeout), Cluster: n.clusterHeader}
	return func(ctx context.Context, address string, daemons []controller.Daemon) ([]bool, bool, error) {
		var ask dialsRequest
		for _, d := range daemons {
			ask.Targets = append(ask.Targets, dialTarget{d.Node, d.Controller})
		}
		body, err := json.Marshal(ask)
		if err != nil {
			return nil, false, err
		}
		url := n.creds.Scheme() + "://" + address + dialsPath
		req, err := http.NewRequestWithContext(ctx, http.MethodPost, url, bytes.NewReader(body))
		if err != nil {
			return nil, false, err
		}
		req.Header.Set("Content-Type", "application/json")
		resp, err := peers.RoundTrip(req)
		if err != nil {
			return nil, false, err
		}
		defer func() { _ = resp.Body.Close() }() // a read-only body
		var answer dialsResponse
		if resp.StatusCode == http.StatusOK { // an older or a starting controller refuses
			err = json.NewDecoder(io.LimitReader(resp.Body, maxDialsBytes)).Decode(&answer)
		}
		return answer.Reached, answer.Healthy, err
	}
}

// withDials serves dialsPath, and passes other requests to next.
func (n *controllerNode) withDials(lead *controller.Controller, next http.Handler) http.Handler {
	// A follower's list of controllers may be outdated, so the probes do not send that list to the daemons.
	probe := dialer(n.creds, n.clusterHeader, func(controller.Daemon) []string { return nil })
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodPost || r.URL.Path != dialsPath {
			next.ServeHTTP(w, r)
			return
		}
		daemons, ok := n.readDialTargets(r.Body)
		if !ok {
			http.Error(w, "the request must name members of the cluster", http.StatusBadRequest)
			return
		}
		ctx, cancel := context.WithTimeout(r.Context(), dialBackTimeout)
		defer cancel()
		answer := dialsResponse{Reached: make([]bool, len(daemons))}
		var dials sync.WaitGroup
		for i, d := range daemons {
			dials.Go(func() {
				_, err := probe(ctx, d)
				answer.Reached[i] = err == nil
			})
		}
		answer.Healthy = len(lead.Problems()) == 0
		dials.Wait()
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(answer) // fails only if the leader has disconnected
	})
}

// readDialTargets decodes a dialsRequest, and looks up the addresses. ok is true only if all targets are known.
func (n *controllerNode) readDialTargets(body io.Reader) (daemons []controller.Daemon, ok bool) {
	var ask dialsRequest
	if json.NewDecoder(io.LimitReader(body, maxDialsBytes)).Decode(&ask) != nil || len(ask.Targets) > maxDialTargets {
		return nil, false
	}
	n.machine.Read(func(r fsm.Reader) {
		controllers := r.Controllers()
		for _, t := range ask.Targets {
			i := slices.IndexFunc(controllers, func(c cluster.Controller) bool { return c.Name == t.Controller })
			if i >= 0 {
				daemons = append(daemons, controller.Daemon{Controller: t.Controller, Address: controllers[i].Address})
			} else if node, known := r.Node(t.Node); known {
				daemons = append(daemons, controller.Daemon{Node: t.Node, Address: node.Address})
			}
		}
	})
	return daemons, len(daemons) == len(ask.Targets)
}
