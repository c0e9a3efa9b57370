package client

import (
	"connectrpc.com/connect/v2"

	"github.com/naradctl/naradctl-plane/proto/naradnode/v1/nodev1connect"
)

// Router returns the RouterService of the agent at address. Its calls are not retried and do not fail over.
func (c *Client) Router(address string) nodev1connect.RouterServiceClient {
	return nodev1connect.NewRouterServiceClient(connect.NewClient(c.conns.At(address), c.opts.Interceptors...))
}
