package directory

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/host/openfiles"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

var _ store.Confirmer = (*Store)(nil)

// ConfirmCopy implements store.Confirmer. A service changes its files freely, so only their absence or replacement
// can be detected here. Anything else is left to the driver's probe.
func (s *Store) ConfirmCopy(
	ctx context.Context, p cluster.PartitionID, move cluster.MoveID, _ cluster.Offset,
) (store.Confirmation, error) {
	sl := s.slots.find(p)
	if sl == nil {
		return store.Confirmation{}, notOpen(p)
	}
	r, servers, err := s.checkServing(ctx, sl)
	if err != nil {
		return store.Confirmation{}, err
	}
	if _, err := readRecord(s.root.activeDir(p)); err != nil {
		return store.Confirmation{}, err
	}
	dir := sl.files(r).data
	empty, err := holdsNoData(dir)
	if err != nil {
		return store.Confirmation{}, err
	}
	probed := false
	if prober := s.opts.abilities.Prober; prober != nil {
		err := probe(s.life, prober, sl.partition(r), servers)
		if probed = err == nil; !probed && !errors.Is(err, errors.ErrUnsupported) {
			return store.Confirmation{}, err
		}
	}
	// A replicating service, such as Redis without persistence, may have received its data without keeping any file.
	if empty && move != 0 && !(probed && s.replicates()) {
		return store.Confirmation{}, fmt.Errorf("%s is empty", dir)
	}
	sl.structure.Lock()
	defer sl.structure.Unlock()
	return store.Confirmation{}, s.relyOn(ctx, sl, toConfirm, move)
}

// checkServing returns the record and the known processes of a service that runs now.
func (s *Store) checkServing(ctx context.Context, sl *slot) (record, []openfiles.Process, error) {
	if sl.serving() == nil { // do not wait for a start or a freeze, which hold the lock
		return record{}, nil, errNotServing
	}
	sl.structure.Lock()
	defer sl.structure.Unlock()
	if err := s.relyOn(ctx, sl, toProbe, 0); err != nil {
		return record{}, nil, err
	}
	return sl.current(), slices.Clone(sl.service.servers), nil
}
