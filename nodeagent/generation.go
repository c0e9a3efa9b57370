package nodeagent

import (
	"encoding/binary"
	"sync"
	"sync/atomic"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

const generationKey = metaPrefix + "generation"

// generation is a counter on the agent's disk that rises when the node's logs have grown. By replicating the counter,
// the controllers can detect a rolled-back disk without replicating each high watermark. A generation is safe for
// concurrent use.
type generation struct {
	db *DB
	// synced is the value on disk. Heartbeats read it without waiting for I/O.
	synced atomic.Uint64

	mu sync.Mutex
	// records is the sum of the high watermarks at the last increment.
	records cluster.Offset
}

func loadGeneration(db *DB) (*generation, error) {
	raw, err := db.get(generationKey)
	g := &generation{db: db}
	g.synced.Store(binary.BigEndian.Uint64(pad8(raw)))
	return g, err
}

// advance increments the generation if the logs have changed since the last increment.
func (g *generation) advance(sizes []partitionSize) error {
	var records cluster.Offset
	for _, e := range sizes {
		records += e.hwm
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if records == g.records {
		return nil
	}
	if err := g.storeLocked(g.synced.Load() + 1); err != nil {
		return err
	}
	g.records = records
	return nil
}

func (g *generation) storeLocked(value uint64) error {
	if err := g.db.put(generationKey, be64(value)); err != nil {
		return err
	}
	g.synced.Store(value)
	return nil
}

// advanceGeneration increments the data directory's generation if the logs have changed, unless the disk is full. It
// requires a lease, or a rolled-back counter could catch up before the registration detects the rollback.
func (a *Agent) advanceGeneration(m diskMeasurement) {
	if !a.LeaseValid() || a.deps.Room() != nil {
		return
	}
	if err := a.generation.advance(m.sizes); err != nil {
		a.log.Warn("cannot record the data directory's generation", zap.Error(err))
	}
}

// checkGeneration marks the data directory as rolled back if the controllers have recorded a later generation.
func (a *Agent) checkGeneration(recorded uint64) error {
	g := a.generation
	g.mu.Lock()
	defer g.mu.Unlock()
	if recorded <= g.synced.Load() {
		return nil
	}
	// Persist the mark first: raising the generation erases the evidence of the rollback.
	if err := a.rollback.markOlder("generation", g.synced.Load(), recorded); err != nil {
		return err
	}
	return g.storeLocked(recorded)
}
