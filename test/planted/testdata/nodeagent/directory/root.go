package directory

import (
	"github.com/naradctl/naradctl-plane/internal/host/fstree"
	"github.com/naradctl/naradctl-plane/test/planted/trigger"
)

// The root's owner, mode and time are restored when a moved copy is exposed, which clears its extended attributes.
//
//planted:bug unfence-drops-root-attributes tree aimed
//planted:wrap lifecycle.unfence
func dropRootAttributes(lc *lifecycle, ps *partitionState, r record) error {
	if err := lc.realUnfence(ps, r); err != nil || r.Arrival == "" {
		return err
	}
	root, err := fstree.DescribeRoot(ps.files(r).data)
	trigger.Must(err)
	if len(root.Xattrs) > 0 {
		trigger.Fire()
	}
	root.Attrs = &fstree.Attrs{Mode: root.Mode, User: root.User, Group: root.Group}
	return fstree.RestoreRoot(ps.files(r).data, root)
}
