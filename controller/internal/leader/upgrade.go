package leader

import (
	"context"
	"slices"

	"github.com/naradctl/naradctl-plane/consensus"
	"github.com/naradctl/naradctl-plane/controller/internal/snapshot"
	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// UpgradeService reports the controllers' versions and raises the feature level.
type UpgradeService struct {
	*core
}

// GetUpgrade returns the controllers' versions and the feature level. Any controller serves it, because during an
// upgrade the leader may be too old to have this RPC.
func (s *UpgradeService) GetUpgrade(
	ctx context.Context, _ *planev1.GetUpgradeRequest,
) (*planev1.GetUpgradeResponse, error) {
	if err := s.Barrier(ctx); err != nil {
		return nil, err
	}
	return &planev1.GetUpgradeResponse{
		Level: uint32(s.Level()), Newest: uint32(fsm.NewestLevel), Controllers: s.controllerVersions(ctx),
	}, nil
}

// FinishUpgrade raises the feature level to the newest. ReasonBlocked names the controllers that do not support it.
func (s *UpgradeService) FinishUpgrade(
	ctx context.Context, _ *planev1.FinishUpgradeRequest,
) (*planev1.FinishUpgradeResponse, error) {
	if err := s.Confirm(ctx); err != nil {
		return nil, err
	}
	if s.Level() < fsm.NewestLevel {
		if err := s.raiseLevel(ctx, fsm.NewestLevel); err != nil {
			return nil, err
		}
	}
	return &planev1.FinishUpgradeResponse{Level: uint32(s.Level())}, nil
}

// initFeatureLevel raises the feature level automatically if no downgrade needs the old level: either this version
// created the cluster, or the cluster has no nodes and therefore no data.
func (s *UpgradeService) initFeatureLevel(ctx context.Context, w snapshot.State) error {
	isNew := len(w.Nodes) == 0 || s.awaitsInitialLevel()
	away := func(m consensus.MemberStatus) bool { return !m.Active && m.ID != s.backend.Status().Self }
	if !isNew || s.Level() >= fsm.NewestLevel || slices.ContainsFunc(s.backend.Status().Members, away) {
		return nil
	}
	// With older controllers in the cluster, settle for the highest level that all of them support.
	common := commonLevel(s.controllerVersions(ctx))
	if common == 0 {
		return nil // a controller is unreachable; the next round retries
	}
	if common > s.Level() {
		if err := s.raiseLevel(ctx, common); cluster.ReasonOf(err) == cluster.ReasonBlocked {
			return nil // a controller has just become unreachable, or was added
		} else if err != nil {
			return err
		}
	}
	s.levelInitialized.Store(true)
	return nil
}
