package api

import (
	"net/http"
	"strings"

	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/rest"
)

// maxNamedAgents bounds the agent addresses in an error message.
const maxNamedAgents = 20

// data refuses data plane requests and names the agents, which serve them.
func (s *Server) data(w http.ResponseWriter, r *http.Request) {
	var addrs []string
	for _, n := range fsm.Get(s.deps.Machine, fsm.Reader.Nodes) {
		if n.Status == cluster.NodeAlive && !n.Draining && len(addrs) < maxNamedAgents {
			addrs = append(addrs, n.Address)
		}
	}
	e := cluster.Errorf(cluster.ReasonNotOwner, "controllers serve no records, and all agents are dead or draining")
	if len(addrs) > 0 {
		e = cluster.Errorf(cluster.ReasonNotOwner, "controllers serve no records; ask an agent: %s",
			strings.Join(addrs, ", "))
		e.OwnerAddress = addrs[0]
	}
	rest.WriteError(w, r, e)
}
