package nodeagent

import (
	"context"
	"encoding/binary"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/backoff"
)

const (
	// crashesKey holds the count of crashes that the next process reports. A running process stores the count that
	// applies if the process crashes, and a clean stop stores zero.
	crashesKey = metaPrefix + "crashes"
	// stableAfter is how long a process must run to end a series of crashes.
	stableAfter = 5 * time.Minute
)

// crashCount counts the processes in a row that have ended without being asked to stop. The leader cannot count them,
// because a crash and a planned restart both look like a new incarnation.
type crashCount struct {
	db     *DB
	recent atomic.Uint32
}

// load reads the count that the previous process has left.
func (c *crashCount) load(db *DB) error {
	value, err := db.get(crashesKey)
	c.db = db
	c.recent.Store(uint32(binary.BigEndian.Uint64(pad8(value))))
	return err
}

// run keeps the stored count current until ctx ends. The stop is recorded as soon as it begins, because a planned stop
// that takes too long ends with a kill.
func (c *crashCount) run(ctx context.Context, checkSpace func() error, log *zap.Logger) {
	store := func(count uint32) {
		if checkSpace() != nil {
			return // a failed write to the database would end the process
		}
		if err := c.db.put(crashesKey, be64(uint64(count))); err != nil {
			log.Warn("cannot record the count of crashes", zap.Error(err))
		}
	}
	store(c.recent.Load() + 1)
	if c.recent.Load() > 0 && backoff.Sleep(ctx, stableAfter) {
		c.recent.Store(0)
		store(1)
	}
	<-ctx.Done()
	store(0)
}
