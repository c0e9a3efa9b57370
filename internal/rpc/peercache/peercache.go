// Package peercache stores a value per peer address, and evicts the value once the peer is no longer called. Evicted
// values are not closed, and remain usable.
package peercache

import (
	"maps"
	"sync"
	"time"
)

// SweepInterval is the minimum time for which an unused value is cached. It matches the idle timeout of connections.
const SweepInterval = time.Minute

// Cache maps addresses to values. Eviction runs only on insertion, so no goroutine is needed and a hit reads no clock.
// The zero value is an empty cache. A Cache is safe for concurrent use.
type Cache[V any] struct {
	// Busy, if set, protects a value from eviction. It is called with the cache locked.
	Busy func(V) bool

	mu struct {
		sync.Mutex
		entries map[string]*entry[V]
		swept   time.Time
	}
}

type entry[V any] struct {
	value V
	used  bool // since the last sweep
}

// Get returns the value for an address. If there is none, it calls create with the cache locked.
func (c *Cache[V]) Get(address string, create func(address string) V) V {
	c.mu.Lock()
	defer c.mu.Unlock()
	e := c.mu.entries[address]
	if e == nil {
		if c.mu.entries == nil {
			c.mu.entries = map[string]*entry[V]{}
		}
		c.sweepLocked()
		e = &entry[V]{value: create(address)}
		c.mu.entries[address] = e
	}
	e.used = true
	return e.value
}

func (c *Cache[V]) sweepLocked() {
	if time.Since(c.mu.swept) < SweepInterval {
		return
	}
	c.mu.swept = time.Now()
	maps.DeleteFunc(c.mu.entries, func(_ string, e *entry[V]) bool {
		return !e.used && (c.Busy == nil || !c.Busy(e.value))
	})
	for _, e := range c.mu.entries {
		e.used = false
	}
}

// Values returns all values in no particular order. It does not count as a use.
func (c *Cache[V]) Values() []V {
	c.mu.Lock()
	defer c.mu.Unlock()
	values := make([]V, 0, len(c.mu.entries))
	for _, e := range c.mu.entries {
		values = append(values, e.value)
	}
	return values
}
