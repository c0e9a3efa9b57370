package daemon

import (
	"context"
	"net/http"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/host/datadir"
	"github.com/naradctl/naradctl-plane/internal/rpc/spelling"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
)

// serveLocal serves "store local" on the socket in the data directory, if the agent has stores. It returns a function
// that stops serving. A failure is only logged, because the services must start on a full or read-only disk too.
func (n *agentNode) serveLocal() (stop func()) {
	if len(n.directories) == 0 {
		return func() {}
	}
	ln, err := datadir.Listen(n.cfg.DataDir)
	if err != nil {
		n.log.Warn(`cannot create the socket for "store local"`, zap.Error(err))
		return func() {}
	}
	server, mux := connect.NewServer(wire.Errors), http.NewServeMux()
	n.agent.LocalHandlers(server)
	connecthttp.Mount(mux, server, connecthttp.WithCodecs(spelling.Codecs()...))
	web := serveHTTP(ln, mux, nil, n.log)
	return func() { web.stop(context.Background()) }
}
