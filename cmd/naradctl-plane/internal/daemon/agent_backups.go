package daemon

import (
	"context"

	"github.com/naradctl/naradctl-plane/cmd/naradctl-plane/internal/backups"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/access"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
)

// backupService serves naradnode.v1.BackupService.
type backupService struct {
	dir *backups.Dir
	// cluster returns the cluster that the agent belongs to.
	cluster    func() cluster.ClusterID
	checkSpace func() error
}

// StoreBackup accepts only backups of the agent's own cluster. Otherwise a reinstalled controller, or a controller from
// before a restore, could displace the valid backups.
func (s backupService) StoreBackup(
	ctx context.Context, req *nodev1.StoreBackupRequest,
) (*nodev1.StoreBackupResponse, error) {
	if !access.CallerOf(ctx).SpeaksForControllers() {
		return nil, cluster.Errorf(cluster.ReasonBlocked, "only the leading controller stores backups on an agent")
	}
	own := s.cluster()
	if own == "" || string(own) != req.GetClusterId() {
		return nil, cluster.Errorf(cluster.ReasonForeignStore, "this node belongs to cluster %q, not %q",
			own, req.GetClusterId())
	}
	var err error
	if req.GetOffset() == 0 {
		err = s.checkSpace()
	}
	if err == nil {
		err = s.dir.Receive(own, req.GetOffset(), req.GetData(), req.GetLast())
	}
	if err != nil && cluster.ReasonOf(err) != cluster.ReasonInvalid {
		err = cluster.Errorf(cluster.ReasonBlocked, "%v", err)
	}
	return &nodev1.StoreBackupResponse{}, err
}
