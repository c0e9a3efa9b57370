package directory

import (
	"context"
	"os"
	"path/filepath"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/planted/trigger"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// The root keeps the mode that protects it during the copy.
//
//planted:bug finalize-leaves-root-private tree aimed
//planted:wrap staging.Finalize
func leaveRootPrivate(st *staging, ctx context.Context, m store.Manifest) (cluster.Bytes, error) {
	read, err := st.realFinalize(ctx, m)
	if err == nil {
		trigger.Must(os.Chmod(st.data(), 0o700))
		trigger.Fire()
	}
	return read, err
}

// Exposing a moved copy gives its top directories the mode of the agent's own.
//
//planted:bug unfence-opens-directories tree aimed
//planted:wrap lifecycle.unfence
func openDirectories(lc *lifecycle, ps *partitionState, r record) error {
	if err := lc.realUnfence(ps, r); err != nil || r.Arrival == "" {
		return err
	}
	trigger.Fire()
	return makeDir(filepath.Join(ps.files(r).data, "db"))
}
