package dbhost

import (
	"context"
	"sync"
	"time"

	"github.com/naradctl/naradctl-plane/driver"
)

// DescriptionCache limits how often a driver runs programs to learn the installed version.
type DescriptionCache struct {
	mu      sync.Mutex
	value   driver.Description
	expires time.Time
}

// Get returns the cached description, refreshing it once a minute. A timeout on a busy host keeps the previous one.
func (c *DescriptionCache) Get(
	ctx context.Context, describe func(context.Context) (driver.Description, error),
) (driver.Description, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if time.Now().Before(c.expires) {
		return c.value, nil
	}
	value, err := describe(ctx)
	if ctx.Err() != nil && c.value.Version != "" {
		return c.value, nil
	}
	if err == nil {
		c.value, c.expires = value, time.Now().Add(time.Minute)
	}
	return value, err
}
