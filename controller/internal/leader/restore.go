package leader

import (
	"context"

	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// AcceptRestore records that an operator accepts the grants or the reduced number of controllers after a restore. The
// status then stops warning about the accepted part.
func (s *MembershipService) AcceptRestore(
	ctx context.Context, req *planev1.AcceptRestoreRequest,
) (*planev1.AcceptRestoreResponse, error) {
	if err := s.Confirm(ctx); err != nil {
		return nil, err
	}
	if !req.GetGrants() && !req.GetControllers() {
		return nil, cluster.Invalid("grants", "set grants or controllers")
	}
	open := fsm.Get(s.machine, fsm.Reader.Recovery)
	cmd := &storagev1.AcceptRestore{
		Grants: req.GetGrants() && !open.GrantsAsOf.IsZero(), Controllers: req.GetControllers() && open.Voters > 0,
	}
	var err error
	// Propose only if there is something to accept, because the command would raise the feature level.
	if cmd.GetGrants() || cmd.GetControllers() {
		_, err = s.commit(ctx, "", cmd)
	}
	return &planev1.AcceptRestoreResponse{}, err
}

// restoreWarnings asks for a review of the grants after a restore. With TLS it does so even if the backup has none,
// because access control may have been turned on later.
func (s *AccessService) restoreWarnings() []string {
	open := fsm.Get(s.machine, fsm.Reader.Recovery)
	if open.GrantsAsOf.IsZero() || !s.cfg.TLS && s.accessList().Version == 0 {
		return nil
	}
	return []string{open.GrantsWarning()}
}
