package transfer

import (
	"context"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/move"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// copier does the work that depends on the kind of move: logCopier, treeCopier or standby. An attempt selects one when
// it begins, or when it reopens its staged copy. The methods are listed in the order of the phases that call them.
type copier interface {
	// warm reports whether the store's own replication carries the data.
	warm() bool
	// measure adopts a manifest and returns what is left to copy.
	measure(ctx context.Context, u update, inc cluster.Incarnation) (move.Measured, error)
	// copyPass copies the adopted manifest while the source serves clients.
	copyPass(ctx context.Context) (cluster.Bytes, error)
	// rehearse detects predictable failures while clients are still served. It precedes the last preflight check.
	rehearse(ctx context.Context) error
	// beforeFreeze is the last step before the freeze is requested. pause is the freeze's expected length.
	beforeFreeze(ctx context.Context, pause time.Duration) error
	// applyFinal adopts the frozen source's manifest, and returns what a forced promotion needs from the journal.
	applyFinal(ctx context.Context, u update, inc cluster.Incarnation) (meta []byte, err error)
	// copyTail copies the rest during the freeze.
	copyTail(ctx context.Context) (cluster.Bytes, error)
	// prove returns once the copy is durable and complete (I5), with the number of bytes that it read.
	prove(ctx context.Context) (cluster.Bytes, error)
	// install makes the copy active, pending its flip. Success ends the copier.
	install(pending store.Pending) error
	// close ends the copier and keeps the data.
	close() error
}

// useStaging selects the copier for an open staging directory.
func (r *run) useStaging(s store.Staging) {
	r.copy.staging = s
	r.copy.patching, _ = s.(store.Patching)
	files := logCopier{r: r}
	files.opening, _ = s.(store.Opening)
	r.copier = files
	if tree, ok := s.(store.TreeStaging); ok {
		r.copier = treeCopier{files, tree}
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
