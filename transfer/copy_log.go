package transfer

import (
	"context"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/move"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// logCopier copies an ordered list of files into r.copy.staging.
type logCopier struct {
	r *run
	// opening is set if the installation starts the copy to check it.
	opening store.Opening
}

func (logCopier) warm() bool { return false }

func (c logCopier) measure(ctx context.Context, u update, inc cluster.Incarnation) (move.Measured, error) {
	out, err := c.r.applyManifest(ctx, u, inc)
	if err == nil {
		out.Meta, err = encodeMeta(u.Manifest)
	}
	return out, err
}

func (c logCopier) copyPass(ctx context.Context) (cluster.Bytes, error) { return c.r.pull(ctx, false) }

func (logCopier) rehearse(context.Context) error { return nil }

func (logCopier) beforeFreeze(context.Context, time.Duration) error { return nil }

func (c logCopier) applyFinal(ctx context.Context, u update, inc cluster.Incarnation) ([]byte, error) {
	measured, err := c.measure(ctx, u, inc)
	return measured.Meta, err
}

func (c logCopier) copyTail(ctx context.Context) (cluster.Bytes, error) { return c.r.pull(ctx, true) }

func (c logCopier) prove(ctx context.Context) (cluster.Bytes, error) {
	return c.r.copy.staging.Finalize(ctx, c.r.finalManifest())
}

func (c logCopier) install(pending store.Pending) error {
	r := c.r
	if c.opening != nil {
		r.keepaliveDeadline.Store(int64(r.m.cfg.Runtime.Now() + c.opening.Patience()))
		defer func() {
			deadline := time.Duration(r.keepaliveDeadline.Swap(0)) + r.m.settings().HandoffTTL
			r.overdue = r.m.cfg.Runtime.Now() > deadline
		}()
	}
	if err := r.copy.staging.Install(pending); err != nil {
		return err
	}
	r.copy.staging, r.copier = nil, nil
	return nil
}

func (c logCopier) close() error {
	staging := c.r.copy.staging
	c.r.copy.staging = nil
	return staging.Close()
}
