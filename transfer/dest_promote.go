package transfer

import (
	"context"
	"fmt"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/transfer/move"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// promote finalizes the staged copy without its source, and records which of the source's files it contains.
func (r *run) promote(ctx context.Context, meta []byte) (move.Event, error) {
	if len(meta) == 0 {
		// Only a warm move has no manifest. Its source does not check the lease, and may still be accepting writes.
		return nil, cluster.Errorf(cluster.ReasonGate,
			"a standby is never promoted without its source: restart the agent of %s; if its host is permanently "+
				"gone, power it off and run %q", r.sourceID,
			cmdline.StoreReplace.With(r.name(), "--node", r.m.cfg.ID, "--standby"))
	}
	m := r.files.manifest
	if r.files.staging == nil || r.files.incarnation == 0 {
		var err error
		if m, err = decodeMeta(meta); err != nil {
			return nil, err
		}
	}
	if err := r.stage(ctx); err != nil {
		return nil, err
	}
	leo, err := r.files.staging.FinalizeForced(ctx, m)
	if err != nil {
		return nil, fmt.Errorf("finalize without the source: %w", err)
	}
	staged := r.files.staged()
	made := store.Manifest{LEO: leo, HWM: leo}
	for _, f := range m.Files {
		if _, ok := staged[f.Name]; ok {
			made.Files = append(made.Files, f)
		}
	}
	b, err := encodeMeta(made)
	if err == nil {
		err = r.m.cfg.Journal.Save(r.key(promotedPrefix), b)
	}
	if err != nil {
		return nil, fmt.Errorf("record the promotion: %w", err)
	}
	return move.Promotable{LEO: leo}, nil
}
