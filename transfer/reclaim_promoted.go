package transfer

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// promotedPrefix is the journal prefix of forced promotions. Each record is a manifest of the source's files that the
// promoted copy contains. A file identity never refers to different bytes, so the source can use the record to find the
// first offset at which its own copy may differ. The record remains until the source has salvaged its copy.
const promotedPrefix = "promoted/"

// Promoted reports whether this node's copy of p comes from a forced promotion whose source has not salvaged yet.
func Promoted(j Journal, p cluster.PartitionID, move cluster.MoveID) (bool, error) {
	b, err := promotion(j, p, move)
	return b != nil, err
}

// promotion returns the record of a promotion, or nil if there is none.
func promotion(j Journal, p cluster.PartitionID, move cluster.MoveID) ([]byte, error) {
	key := journalKey(promotedPrefix, p, move)
	records, err := j.Load(key)
	if err != nil {
		return nil, fmt.Errorf("load %s: %w", key, err)
	}
	return records[key], nil
}

// PrunePromotions removes the records of promotions, arrivals and departures that are no longer needed, because the
// source has deleted its copy or the topic was deleted. It is safe for concurrent use.
func (m *Mover) PrunePromotions(ctx context.Context) error {
	return errors.Join(m.prune(ctx, promotedPrefix), m.prune(ctx, arrivalPrefix), m.cfg.pruneDeparted())
}

func (m *Mover) prune(ctx context.Context, prefix string) error {
	records, err := m.cfg.Journal.Load(prefix)
	if err != nil {
		return fmt.Errorf("load %s: %w", prefix, err)
	}
	for _, key := range slices.Sorted(maps.Keys(records)) {
		var p cluster.PartitionID
		var move cluster.MoveID
		if _, err := fmt.Sscanf(key, prefix+"%d/%d/%d", &p.Topic, &p.Index, &move); err != nil {
			return fmt.Errorf("journal key %q: %w", key, err)
		}
		v, err := m.cfg.readMove(ctx, p, move)
		if err != nil {
			return err
		}
		if v.Assignment != nil && !v.Forgotten() {
			continue
		}
		if err := m.cfg.Journal.Delete(key); err != nil {
			return fmt.Errorf("remove %s: %w", key, err)
		}
	}
	return nil
}

// promoted answers a Manifest request about a move that force-promoted this node. It returns nil for any other move.
func (s *Source) promoted(ref *nodev1.MoveRef) (*nodev1.ManifestResponse, error) {
	p, move, err := refOf(ref)
	if err != nil || s.outbound(p, move) != nil {
		return nil, err
	}
	b, err := promotion(s.cfg.Journal, p, move)
	if b == nil || err != nil {
		return nil, err
	}
	m, err := decodeMeta(b)
	if err != nil {
		return nil, err
	}
	return &nodev1.ManifestResponse{Manifest: manifestToProto(m)}, nil
}

// firstDifference returns the first offset at which the source's copy may differ from the promoted one: the promoted
// copy's log end, or the base offset of the first file that differs.
func firstDifference(mine, promoted store.Manifest) cluster.Offset {
	from := promoted.LEO
	have := make(map[string]store.File, len(mine.Files))
	for _, f := range mine.Files {
		have[f.Name] = f
	}
	for _, f := range promoted.Files {
		h, ok := have[f.Name]
		if !ok && f.BaseOffset < mine.LogStart {
			continue // retention removed it here
		}
		if !ok || h.Identity != f.Identity || h.BaseOffset != f.BaseOffset {
			from = min(from, f.BaseOffset)
		}
	}
	return from
}
