package directory

import (
	"context"
	"errors"
	"sync"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/drivers/contract"
	"github.com/naradctl/naradctl-plane/internal/health"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// base is what all parts of a store share: the options, the table of partitions, and the means to observe services. It
// decides nothing. Store and each part embed it, so that a part needs no reference to the Store.
type base struct {
	opts Options
	log  *zap.Logger

	root       rootDir
	partitions partitionTable
	names      nameTable
	finder     finder
	supervisor supervisor
	problems   health.Set

	// life ends at Shutdown, which then waits for done.
	life context.Context
	done sync.WaitGroup
}

func (b *base) stateOf(p cluster.PartitionID) *partitionState { return b.partitions.ensure(p) }

// locked returns a partition's state with opMu held.
func (b *base) locked(p cluster.PartitionID) *partitionState {
	ps := b.stateOf(p)
	ps.opMu.Lock()
	return ps
}

func (b *base) allPartitions() []*partitionState { return b.partitions.all() }

// locate returns the record and the directory of the active or quarantined copy with an identity.
func (b *base) locate(p cluster.PartitionID, id store.Identity) (record, string, error) {
	for _, where := range []copyLocation{activeLocation, {store.Quarantined, id}} {
		if c := b.stateOf(p).at(where); c != nil && c.Identity == id {
			return c.record, b.root.dir(p, where), nil
		}
	}
	return record{}, "", cluster.NotFound("partition %s has no copy of identity %d", p, id)
}

// name returns the name under which the driver knows a partition.
func (b *base) name(p cluster.PartitionID) (string, error) {
	name, ok := b.opts.Name(p)
	if !ok {
		return "", cluster.Unavailable(cluster.CauseMetadataPending, "the topic of partition %s is not known yet", p)
	}
	return name, nil
}

func (b *base) driverContext() (context.Context, context.CancelFunc) {
	return context.WithTimeout(b.life, b.opts.DriverTimeout)
}

func (b *base) replicates() bool { return b.opts.abilities.Replicator != nil }

func (b *base) replicator() (driver.Replicator, error) {
	d := b.opts.abilities.Replicator
	if d == nil {
		return nil, errors.New("the store's driver does not support warm moves")
	}
	return d, nil
}

func (b *base) freezesInMemory() bool { return b.opts.extras().Pauses != nil }

// nodePartitions returns the partitions of all directory stores of the node.
func (b *base) nodePartitions() (all []*partitionState) {
	listed := false
	if b.opts.Siblings != nil {
		for _, other := range b.opts.Siblings() {
			all = append(all, other.allPartitions()...)
			listed = listed || &other.base == b
		}
	}
	if !listed {
		all = append(all, b.allPartitions()...)
	}
	return all
}

// hooks returns the driver's internal calls, which the public driver interface lacks.
func (o *Options) hooks() contract.Hooks { return o.abilities.Hooks }

// extras returns the driver's optional hooks. A hook that the driver lacks is nil.
func (o *Options) extras() contract.Extras { return o.abilities.Extras }
