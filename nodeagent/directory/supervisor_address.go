package directory

import (
	"sync"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// publishedAddress is the service address in the driver's latest description. It is safe for concurrent use.
type publishedAddress struct {
	mu        sync.Mutex
	described string // as the driver has sent it
	resolved  string // empty if described is invalid
}

// PublishedAddress implements extension.ShardStore.
func (s *Store) PublishedAddress() string {
	p := &s.supervisor.published
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.resolved
}

// noteAddress records the address in a description. An invalid address is logged once and otherwise ignored, because
// the store can serve and move its partitions without an address.
func (v *supervisor) noteAddress(described string) {
	p := &v.published
	p.mu.Lock()
	defer p.mu.Unlock()
	if described == p.described {
		return
	}
	resolved, err := cluster.PublishedAddress(described, v.opts.Host)
	if err != nil {
		v.log.Warn("ignoring the address that the store driver publishes", zap.Error(err))
	}
	p.described, p.resolved = described, resolved
}
