package directory

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/naradctl/naradctl-plane/internal/backoff"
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
	ps := s.partitions.find(p)
	if ps == nil {
		return store.Confirmation{}, notOpen(p)
	}
	r, servers, err := s.integrity.checkServing(ctx, ps)
	if err != nil {
		return store.Confirmation{}, err
	}
	if _, err := readRecord(s.root.activeDir(p)); err != nil {
		return store.Confirmation{}, err
	}
	dir := ps.files(r).data
	empty, err := holdsNoData(dir)
	if err != nil {
		return store.Confirmation{}, err
	}
	probed := false
	if prober := s.opts.abilities.Prober; prober != nil {
		err := probe(s.life, prober, ps.partition(r), servers)
		if probed = err == nil; !probed && !errors.Is(err, errors.ErrUnsupported) {
			return store.Confirmation{}, err
		}
	}
	// A replicating service, such as Redis without persistence, may have received its data without keeping any file.
	if empty && move != 0 && !(probed && s.replicates()) {
		return store.Confirmation{}, fmt.Errorf("%s is empty", dir)
	}
	ps.opMu.Lock()
	defer ps.opMu.Unlock()
	return store.Confirmation{}, s.integrity.relyOn(ctx, ps, toConfirm, move)
}

// checkServing returns the record and the known processes of a service that runs now.
func (in *integrity) checkServing(ctx context.Context, ps *partitionState) (record, []openfiles.Process, error) {
	if ps.serving() == nil { // do not wait for a start or a freeze, which hold the lock
		return record{}, nil, errNotServing
	}
	ps.opMu.Lock()
	defer ps.opMu.Unlock()
	if err := in.relyOn(ctx, ps, toProbe, 0); err != nil {
		return record{}, nil, err
	}
	return ps.current(), slices.Clone(ps.service.servers), nil
}

// answerPatience is how long LostWrites waits for the thaw or the cleanup that follows the end of a move. The
// destination would ask again only after several seconds, during which it starts no other move of the partition.
const answerPatience = 2 * time.Second

// LostWrites implements store.Volatile.
func (s *Store) LostWrites(p cluster.PartitionID, move cluster.MoveID) (bool, error) {
	for end := time.Now().Add(answerPatience); ; {
		lost, err := s.integrity.lostWrites(s.stateOf(p), move)
		if cluster.ReasonOf(err) != cluster.ReasonBlocked || time.Now().After(end) ||
			!backoff.Sleep(s.life, answerPatience/100) {
			return lost, err
		}
	}
}

// lostWrites is one attempt of LostWrites.
func (in *integrity) lostWrites(ps *partitionState, move cluster.MoveID) (bool, error) {
	if !ps.opMu.TryLock() { // a start or a stop may take minutes
		return false, blocked("partition %s is busy", ps.p)
	}
	defer ps.opMu.Unlock()
	err := in.relyOn(in.life, ps, toDiscard, move)
	if errors.Is(err, errReplaced) {
		return true, nil
	}
	return false, err
}
