package transfer

import (
	"context"
	"fmt"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/move"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// logCopier copies an ordered list of files, such as a log's segments.
type logCopier struct {
	*inbound
	files    *fileCopy
	meter    *meter
	forecast *forecast
}

func (logCopier) warm() bool { return false }

func (c logCopier) measure(ctx context.Context, u update, inc cluster.Incarnation) (move.Measured, error) {
	if u.Replication != nil {
		return move.Measured{}, fmt.Errorf("source %s is still replicating", c.sourceID)
	}
	c.forecast.pause.Store(int64(u.Pause))
	out, err := c.files.applyManifest(ctx, u, inc)
	if c.files.optional.Tree != nil {
		u.Files = nil // only a forced promotion reads the files from the journal, and a tree is never promoted
	}
	if err == nil {
		out.Meta, err = encodeMeta(u.Manifest)
	}
	return out, err
}

func (c logCopier) copyPass(ctx context.Context) (cluster.Bytes, error) {
	return c.files.pull(ctx, false)
}

func (logCopier) rehearse(context.Context) error { return nil }

func (logCopier) beforeFreeze(context.Context, time.Duration) error { return nil }

func (c logCopier) applyFinal(ctx context.Context, u update, inc cluster.Incarnation) ([]byte, error) {
	measured, err := c.measure(ctx, u, inc)
	return measured.Meta, err
}

func (c logCopier) copyTail(ctx context.Context) (cluster.Bytes, error) {
	return c.files.pull(ctx, true)
}

func (c logCopier) prove(ctx context.Context) (cluster.Bytes, error) {
	return c.files.staging.Finalize(ctx, c.files.finalManifest())
}

func (c logCopier) install(pending store.Pending) error {
	if opening := c.files.optional.Opening; opening != nil { // the installation starts the copy to check it
		c.meter.keepaliveDeadline.Store(int64(c.m.cfg.Runtime.Now() + opening.Patience()))
		defer func() {
			deadline := time.Duration(c.meter.keepaliveDeadline.Swap(0)) + c.m.settings().HandoffTTL
			c.meter.overdue.Store(c.m.cfg.Runtime.Now() > deadline)
		}()
	}
	if err := c.files.staging.Install(pending); err != nil {
		return err
	}
	c.files.staging = nil
	return nil
}

func (c logCopier) close() error {
	staging := c.files.staging
	c.files.staging = nil
	return staging.Close()
}
