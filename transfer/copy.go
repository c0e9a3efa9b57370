package transfer

import (
	"context"
	"fmt"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/extension"
	"github.com/naradctl/naradctl-plane/transfer/move"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// copier does the work that depends on the kind of move: logCopier, treeCopier or standby. An attempt selects a copier
// at the start, or on reopening the staged copy. The work in flight calls the methods, in the order listed here.
type copier interface {
	// warm reports whether the store's own replication carries the data.
	warm() bool
	// measure adopts a manifest and returns what is left to copy.
	measure(ctx context.Context, u manifestUpdate, inc cluster.Incarnation) (move.Measured, error)
	// copyPass copies the adopted manifest while the source serves clients.
	copyPass(ctx context.Context) (cluster.Bytes, error)
	// rehearse detects predictable failures while clients are still served. It precedes the last preflight check.
	rehearse(ctx context.Context) error
	// beforeFreeze is the last step before the freeze is requested. pause is the freeze's expected length.
	beforeFreeze(ctx context.Context, pause time.Duration) error
	// applyFinal adopts the frozen source's manifest, and returns what a forced promotion needs from the journal.
	applyFinal(ctx context.Context, u manifestUpdate, inc cluster.Incarnation) (meta []byte, err error)
	// copyTail copies the rest during the freeze.
	copyTail(ctx context.Context) (cluster.Bytes, error)
	// prove returns once the copy is durable and complete (I5), with the number of bytes that it read.
	prove(ctx context.Context) (cluster.Bytes, error)
	// install makes the copy active, pending its flip. Success ends the copier. A standby also ends on failure.
	install(pending store.Pending) error
	// close ends the copier and keeps the data.
	close() error
}

// useStaging selects the copier for an open staging directory.
func (r *run) useStaging(s store.Staging) {
	r.files.staging, r.files.optional = s, extension.ResolveStaging(s)
	files := logCopier{inbound: r.inbound, files: r.files, meter: r.meter, forecast: r.forecast}
	r.copier = files
	if tree := r.files.optional.Tree; tree != nil {
		r.copier = treeCopier{files, r.link, tree}
	}
}

// release closes the copier, if there is one.
func (r *run) release() error {
	c := r.copier
	if c == nil {
		return nil
	}
	r.copier = nil
	return c.close()
}

// logCopier copies an ordered list of files, such as a log's segments.
type logCopier struct {
	*inbound
	files    *fileCopy
	meter    *meter
	forecast *forecast
}

func (logCopier) warm() bool { return false }

func (c logCopier) measure(ctx context.Context, u manifestUpdate, inc cluster.Incarnation) (move.Measured, error) {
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

func (c logCopier) applyFinal(ctx context.Context, u manifestUpdate, inc cluster.Incarnation) ([]byte, error) {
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
