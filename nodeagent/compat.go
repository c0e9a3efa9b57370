package nodeagent

import (
	"github.com/naradctl/naradctl-plane/internal/rpc/failover"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// Released API that only other modules use.

// ErrOutcomeUnknown marks a mutation that may be applied now, later or never.
var ErrOutcomeUnknown = failover.ErrOutcomeUnknown

// Store is a partition store that can be shut down.
type Store interface {
	store.PartitionStore
	// Shutdown closes every partition and releases the store's files.
	Shutdown() error
}

// Redial closes idle connections and makes the next call start at another controller.
func (c *Client) Redial() {
	c.conns.CloseIdle()
	if addresses := c.pool.ForCalls(); len(addresses) > 0 {
		c.pool.Passed(addresses[0])
	}
}
