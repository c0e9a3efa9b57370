package dataplane

import (
	"context"
	"fmt"
	"slices"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/nodeagent/partitionlog"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// retainedCopy is a copy on another node with the same offsets as the owner's log: either the old copy on the source of
// the last move, or the staged copy of a running move.
type retainedCopy struct {
	name string
	node cluster.NodeID
	read store.FetchRecords // nil if there is no such copy
	used bool
	err  error
}

func findCopy(
	name string, find func(cluster.PartitionID) (cluster.NodeID, store.FetchRecords), p cluster.PartitionID,
) *retainedCopy {
	k := &retainedCopy{name: name}
	if find != nil {
		k.node, k.read = find(p)
	}
	return k
}

// before returns a partitionlog.RepairOptions.Fetch that prefers the retained copy. It asks others only for the
// requested offsets before the first record that the copy can supply.
func (k *retainedCopy) before(others store.FetchRecords) store.FetchRecords {
	return func(ctx context.Context, from, to cluster.Offset) ([]store.Record, error) {
		own := k.fetch(ctx, from, to)
		if len(own) > 0 {
			to = own[0].Offset
		}
		if earlier, err := others(ctx, from, to); len(earlier) > 0 || err != nil {
			return earlier, err
		}
		k.used = k.used || len(own) > 0
		return own, nil
	}
}

// fetch returns the copy's first consecutive records in [from, to). After a failure the copy is not asked again.
func (k *retainedCopy) fetch(ctx context.Context, from, to cluster.Offset) []store.Record {
	for k.read != nil && k.err == nil && from < to {
		var page []store.Record
		if page, k.err = k.read(ctx, from, to); len(page) == 0 {
			break
		}
		from = max(from, page[len(page)-1].Offset) + 1
		page = slices.DeleteFunc(page, partitionlog.IsPlaceholder)
		for i, r := range page {
			if r.Offset != page[0].Offset+cluster.Offset(i) {
				return page[:i]
			}
		}
		if len(page) > 0 {
			return page
		}
	}
	return nil
}

// describe adds the copy to the result of a repair.
func (k *retainedCopy) describe(out *nodev1.RepairPartitionResponse) {
	if k.used {
		out.Sources = append(out.Sources, fmt.Sprintf("%s on %s", k.name, k.node))
	}
	if k.err != nil {
		out.Warnings = append(out.Warnings, fmt.Sprintf("%s on %s cannot be used: %v", k.name, k.node, k.err))
	}
}

// describeReturn adds a warning on how to restore an old copy's records to a recreated log. The recreated log has new
// offsets, so the records can only be appended after the repair.
func (k *retainedCopy) describeReturn(out *nodev1.RepairPartitionResponse, partition string) {
	if k.read != nil {
		out.Warnings = append(out.Warnings, fmt.Sprintf("%s keeps the records from before the last move; shortly "+
			"after the repair the status reports a failed audit, and then %q restores them", k.node,
			cmdline.PartitionAdopt.With(partition, "--from", k.node)))
	}
}
