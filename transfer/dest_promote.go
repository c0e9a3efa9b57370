package transfer

import (
	"context"
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/extension"
	"github.com/naradctl/naradctl-plane/internal/faults"
	"github.com/naradctl/naradctl-plane/internal/telemetry/tracing"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/transfer/move"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// notifyTimeout is the timeout of NotifyOpened. It is short because the source also learns of the flip from its watch.
const notifyTimeout = time.Second

// promote finalizes the staged copy without its source, and records which of the source's files it contains.
func (r *run) promote(ctx context.Context, meta []byte) (move.Event, error) {
	if len(meta) == 0 {
		// Only a warm move has no manifest. Its source does not check the lease, and may still be accepting writes.
		return nil, cluster.Errorf(cluster.ReasonGate,
			"a standby is never promoted without its source: restart the agent of %s; if its host is permanently "+
				`gone, power it off and run "naradctl-plane store replace TOPIC/INDEX --node THIS-NODE --standby"`,
			r.sourceID)
	}
	m := r.copy.manifest
	if r.copy.staging == nil || r.copy.incarnation == 0 {
		var err error
		if m, err = decodeMeta(meta); err != nil {
			return nil, err
		}
	}
	if err := r.stage(ctx); err != nil {
		return nil, err
	}
	leo, err := r.copy.staging.FinalizeForced(ctx, m)
	if err != nil {
		return nil, fmt.Errorf("finalize without the source: %w", err)
	}
	staged := r.staged()
	made := store.Manifest{LEO: leo, HWM: leo}
	for _, f := range m.Files {
		if _, ok := staged[f.Name]; ok {
			made.Files = append(made.Files, f)
		}
	}
	b, err := encodeMeta(made)
	if err == nil {
		err = r.m.cfg.Journal.Save(journalKey(promotedPrefix, r.p, r.move), b)
	}
	if err != nil {
		return nil, fmt.Errorf("record the promotion: %w", err)
	}
	return move.Promotable{LEO: leo}, nil
}

// report reports the opened partition to the control plane and then notifies the source. A refusal means that the owner
// has changed again, so the report is no longer needed.
func (r *run) report(ctx context.Context, st move.State) (move.Event, error) {
	call, cancel := r.m.cfg.call(ctx)
	defer cancel()
	stats := st.Stats
	if services, ok, _ := optional[extension.DirectoryStore](r.m.cfg.Store, r.p); ok {
		stats.StopWarning = services.StopWarning(r.p)
	}
	if err := r.m.cfg.Control.ReportOpened(call, r.p, st.Epoch, r.move, &stats); err != nil {
		if !Definite(err) {
			return nil, fmt.Errorf("report opened: %w", err)
		}
		r.log.Info("report of an opened partition refused", zap.Error(err))
	}
	r.log.Info("partition moved here", zap.String("from", string(r.sourceID)),
		zap.Uint64("bytes", uint64(stats.Bytes)), zap.Duration("took", stats.Duration), zap.Duration("frozen",
			stats.Freeze),
		zap.Uint32("passes", stats.Passes), zap.Uint32("attempts", stats.Attempts), zap.Bool("forced", st.Forced),
		tracing.ID(ctx))
	if err := r.saveArrival(ctx); err != nil {
		// Not fatal: the store can still describe the arrival for as long as the copy stays on this node.
		r.log.Warn("cannot journal what arrived for the audit", zap.Error(err))
	}
	if err := r.hit(faults.MoveReported, 0); err != nil {
		return nil, err
	}
	// The source of an empty log has nothing stale to serve, so it can wait for its watch to show the flip.
	if st.Forced || st.ReadHWM == 0 && r.movesLog() {
		return move.Succeeded{}, nil
	}
	if _, err := askSource(ctx, r, notifyTimeout, peer.NotifyOpened,
		&nodev1.NotifyOpenedRequest{Move: moveRef(r.p, r.move)}); err != nil {
		r.log.Debug("notify the source", zap.Error(err))
	}
	return move.Succeeded{}, nil
}
