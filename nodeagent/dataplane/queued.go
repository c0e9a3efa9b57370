package dataplane

import (
	"math"

	"github.com/cockroachdb/pebble/v2"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// Queued visits each record in the ingress queue of a stopped agent.
func Queued(db *pebble.DB, prefix []byte, visit func(cluster.PartitionID, store.Record)) error {
	in, err := openIngress(db, prefix, Config{})
	if err != nil {
		return err
	}
	for p := range in.mu.queues {
		chunks, _, err := in.load(p, 0, math.MaxUint64, math.MaxUint64)
		if err != nil {
			return err
		}
		for _, c := range chunks {
			for _, r := range c.records {
				visit(p, r)
			}
		}
	}
	return nil
}
