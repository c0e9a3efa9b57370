package transfer

import (
	"context"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/move"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// treeCopier copies a directory tree, whose files change anywhere and have metadata. It installs like a log.
type treeCopier struct {
	logCopier
	tree store.TreeStaging
}

func (c treeCopier) measure(ctx context.Context, u update, inc cluster.Incarnation) (move.Measured, error) {
	r, clock := c.r, c.r.m.cfg.Runtime
	out, err := c.adopt(ctx, u, inc)
	if err == nil {
		err = r.probePageStreams(ctx)
	}
	if err != nil {
		return out, err
	}
	_ = r.reviewRefusal() // the limit may have been raised; the attempt has already begun
	before, began, lanes := r.treeChanges(), clock.Now(), (&round{run: r}).requests()
	if r.snapshot.Load().Ready {
		if began < before.nextSurvey() {
			return out, nil
		}
		lanes = 1 // nothing waits for the result
	}
	found, err := (&round{run: r, tree: c.tree}).survey(ctx, lanes)
	if err != nil {
		return out, err
	}
	added := out.Missing - found.listed
	r.changes.Store(new(before.measured(began, clock.Now(), found, added)))
	out.Missing, out.Skipped = added+found.changed, before.skipped
	return out, nil
}

// adopt makes u the manifest of the next pass.
func (c treeCopier) adopt(ctx context.Context, u update, inc cluster.Incarnation) (move.Measured, error) {
	out, err := c.r.applyManifest(ctx, u, inc)
	if err == nil {
		u.Files = nil // only a forced promotion reads them from the journal, and a tree has none
		out.Meta, err = encodeMeta(u.Manifest)
	}
	out.Rewrites = true
	return out, err
}

// copyPass also does the slow part of rehearse, so that the manifest before the freeze is recent.
func (c treeCopier) copyPass(ctx context.Context) (cluster.Bytes, error) {
	r := c.r
	copied, err := c.pull(ctx)
	if err != nil {
		return 0, err
	}
	if r.copy.batches {
		r.liftPacing() // the freeze copies whatever changes from here on
	}
	// A blocker is reported by rehearse.
	if err := c.tree.Prepare(ctx, r.copy.manifest); err != nil && cluster.ReasonOf(err) != cluster.ReasonBlocked {
		return 0, err
	}
	return copied, nil
}

// pull copies the adopted manifest while the source serves clients.
func (c treeCopier) pull(ctx context.Context) (cluster.Bytes, error) {
	r := c.r
	began := r.m.cfg.Runtime.Now()
	copied, err := r.pullRounds(ctx, false, c.tree)
	if err == nil {
		r.changes.Store(new(r.treeChanges().copied(copied, r.m.cfg.Runtime.Now()-began)))
	}
	return copied, err
}

// rehearse completes and verifies the latest manifest, and checks that this host can reproduce its metadata.
func (c treeCopier) rehearse(ctx context.Context) error {
	if _, err := c.pull(ctx); err != nil {
		return err
	}
	return c.tree.Prepare(ctx, c.r.copy.manifest)
}

// beforeFreeze lets a database that could not move warm finish work that would delay its shutdown. Older sources
// refuse the request, and the freeze repeats the check, so an error is ignored.
func (c treeCopier) beforeFreeze(ctx context.Context, _ time.Duration) error {
	if c.r.currentPlan().Reason != "" {
		_ = c.r.prepareSource(ctx)
	}
	return ctx.Err()
}

func (c treeCopier) applyFinal(ctx context.Context, u update, inc cluster.Incarnation) ([]byte, error) {
	measured, err := c.adopt(ctx, u, inc)
	return measured.Meta, err
}

func (c treeCopier) copyTail(ctx context.Context) (cluster.Bytes, error) {
	return c.r.pullRounds(ctx, true, c.tree)
}

// prove keeps the freeze while it applies metadata, which shows no progress.
func (c treeCopier) prove(ctx context.Context) (cluster.Bytes, error) {
	r := c.r
	patience := time.Duration(len(r.copy.manifest.Files)) * metadataTimePerFile
	r.keepaliveDeadline.Store(int64(r.m.cfg.Runtime.Now() + patience))
	defer r.keepaliveDeadline.Store(0)
	return c.logCopier.prove(ctx)
}
