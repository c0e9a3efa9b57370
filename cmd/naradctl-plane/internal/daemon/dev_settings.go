package daemon

import (
	"context"
	"os"
	"path/filepath"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/client"
	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// initializedFile records that dev has chosen the cluster's settings. From then on, they are the operator's.
const initializedFile = "initialized"

// turnDiskMarksOff sets high_disk_percent to 100, once for each data directory. All nodes share the user's disk, so
// a mark would stop every move while no move could relieve that disk. After a failure, the next run tries again.
func (d *dev) turnDiskMarksOff(ctx context.Context) {
	file := filepath.Join(d.DataDir, initializedFile)
	if _, err := os.Stat(file); err == nil {
		return
	}
	bounded, cancel := context.WithTimeout(ctx, agentsReady)
	defer cancel()
	err := d.replaceDefaultMark(bounded)
	for err != nil && backoff.Sleep(bounded, readyPoll) {
		err = d.replaceDefaultMark(bounded)
	}
	if err == nil {
		err = os.WriteFile(file, nil, 0o600)
	}
	if err != nil && ctx.Err() == nil {
		d.Log.Warn("cannot initialize high_disk_percent", zap.Error(err))
	}
}

// replaceDefaultMark keeps any value other than the default, which an operator has set under an earlier release.
func (d *dev) replaceDefaultMark(ctx context.Context) error {
	c, err := client.New(client.Options{Controllers: d.addresses, User: "dev"})
	if err != nil {
		return err
	}
	defer c.Close()
	current, err := c.Cluster().GetSettings(ctx, &planev1.GetSettingsRequest{})
	if err != nil || current.GetSettings().GetHighDiskPercent() != cluster.DefaultSettings().HighDiskPercent {
		return err
	}
	_, err = c.Cluster().UpdateSettings(ctx, &planev1.UpdateSettingsRequest{
		Settings: &planev1.Settings{HighDiskPercent: new(cluster.DiskMarksOff)},
	})
	return err
}
