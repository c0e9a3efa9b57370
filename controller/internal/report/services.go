package report

import (
	"cmp"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// HostSteps rewrites the commands of node n's steps so that they act on n's host, wherever the operator runs them.
func HostSteps(n cluster.Node, steps []*planev1.HostStep) []*planev1.HostStep {
	for _, s := range steps {
		if s.NodeId = string(n.ID); s.GetCommand() != "" {
			s.Command = onHost(n.Address, cmdline.Script(s.GetCommand())).String()
		}
	}
	return steps
}

// OnlyServer returns the directory of a node's only server. Otherwise its error lists the candidates.
func OnlyServer(n cluster.Node, store string, servers []*planev1.Service) (string, error) {
	switch len(servers) {
	case 0:
		return "", cluster.Invalid("directory", "%s runs no server of the store %s that is not adopted yet, or its "+
			"agent is not permitted to see the server: start the server, or pass --dir", n.ID, store)
	case 1:
		return servers[0].GetDirectory(), nil
	}
	var err error = cluster.Invalid("directory", "%s runs %d servers of the store %s; choose one:",
		n.ID, len(servers), store)
	for _, s := range servers {
		err = cmdline.Errorf("%w\n  --dir %s  # %s", err, cmdline.Quote(s.GetDirectory()),
			cmp.Or(n.ServiceAddress(s.GetListeners()), "no TCP port"))
	}
	return "", err
}
