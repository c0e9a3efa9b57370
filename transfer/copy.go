package transfer

import (
	"context"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/extension"
	"github.com/naradctl/naradctl-plane/transfer/move"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// copier does the work that depends on the kind of move: logCopier, treeCopier or standby. An attempt selects one when
// it begins, or when it reopens its staged copy. The work in flight calls the methods, in the order listed here.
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
