package access

import (
	"context"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// Node returns an error unless the caller of a request is on the host of the given member.
func Node(ctx context.Context, id cluster.NodeID) error {
	c := CallerOf(ctx)
	if c == nil || c.unrestricted() {
		return nil
	}
	if address, member := c.guard.Node(id); member && identifies(c.cert, hostOf(address), c.list) {
		return nil
	}
	return forbidden("only node %s may make this request, and the certificate of %s does not name its host", id, c.Name)
}
