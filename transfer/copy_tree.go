package transfer

import (
	"context"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/move"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// treeCopier copies a directory tree, whose files change anywhere and have metadata. The tail is copied like a log's.
type treeCopier struct {
	logCopier
	link *link
	tree store.TreeStaging
}

func (c treeCopier) measure(ctx context.Context, u manifestUpdate, inc cluster.Incarnation) (move.Measured, error) {
	clock := c.m.cfg.Runtime
	out, err := c.logCopier.measure(ctx, u, inc)
	out.Rewrites = true
	if err == nil {
		err = c.files.probePageStreams(ctx)
	}
	if err != nil {
		return out, err
	}
	_ = c.forecast.reviewRefusal() // the limit may have been raised; the attempt has already begun
	before, began, lanes := c.forecast.treeChanges(), clock.Now(), c.m.requests()
	if c.snapshot.Load().Ready {
		if began < before.nextSurvey() {
			return out, nil
		}
		lanes = 1 // nothing waits for the result
	}
	found, err := c.files.newRound(false).survey(ctx, lanes)
	if err != nil {
		return out, err
	}
	added := out.Missing - found.listed
	c.forecast.changes.Store(new(before.measured(began, clock.Now(), found, added)))
	out.Missing, out.Skipped = added+found.changed, before.skipped
	return out, nil
}

// copyPass copies the manifest's files, and then prepares the staged tree. That preparation is the slow part of
// rehearse, and doing it here keeps the last manifest before the freeze recent.
func (c treeCopier) copyPass(ctx context.Context) (cluster.Bytes, error) {
	copied, err := c.pull(ctx)
	if err != nil {
		return 0, err
	}
	if c.files.batches {
		c.link.liftPacing() // the freeze copies whatever changes from here on
	}
	// A blocker is reported by rehearse.
	if err := c.tree.Prepare(ctx, c.files.manifest); err != nil && cluster.ReasonOf(err) != cluster.ReasonBlocked {
		return 0, err
	}
	return copied, nil
}

// pull copies the adopted manifest while the source serves clients.
func (c treeCopier) pull(ctx context.Context) (cluster.Bytes, error) {
	began := c.m.cfg.Runtime.Now()
	copied, err := c.files.pull(ctx, false)
	if err == nil {
		c.forecast.changes.Store(new(c.forecast.treeChanges().copied(copied, c.m.cfg.Runtime.Now()-began)))
	}
	return copied, err
}

// rehearse completes and verifies the latest manifest, and checks that this host can reproduce its metadata.
func (c treeCopier) rehearse(ctx context.Context) error {
	if _, err := c.pull(ctx); err != nil {
		return err
	}
	return c.tree.Prepare(ctx, c.files.manifest)
}

// beforeFreeze lets a database that could not move warm finish work that would delay its shutdown. Older sources
// refuse the request, and the freeze repeats the check, so an error is ignored.
func (c treeCopier) beforeFreeze(ctx context.Context, _ time.Duration) error {
	if c.forecast.currentPlan().Reason != "" {
		_ = c.link.prepareSource(ctx)
	}
	return ctx.Err()
}

// prove finalizes and verifies the staged tree. Applying file metadata reports no progress, so prove has the freeze
// renewed regardless, for up to metadataTimePerFile per file.
func (c treeCopier) prove(ctx context.Context) (cluster.Bytes, error) {
	patience := time.Duration(len(c.files.manifest.Files)) * metadataTimePerFile
	c.meter.keepaliveDeadline.Store(int64(c.m.cfg.Runtime.Now() + patience))
	defer c.meter.keepaliveDeadline.Store(0)
	return c.logCopier.prove(ctx)
}

// install also frees the manifest and the staging's state, because the start and the audit build their own lists of all
// files. Any further attempt opens the staging again.
func (c treeCopier) install(pending store.Pending) error {
	if err := c.logCopier.install(pending); err != nil {
		return err
	}
	c.files.stagedCopy = newStagedCopy()
	return nil
}
