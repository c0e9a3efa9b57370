package sim

import (
	"errors"
	"fmt"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// hiddenDir is where a misplaced partition's directory is hidden.
const hiddenDir = "/aside"

// misplace temporarily hides one opened partition's directory on a node that is down, like a missing mount. No data is
// lost unless the node creates an empty copy in its place.
func (o *operator) misplace(n *node) {
	w := o.w
	for _, p := range w.partitions() {
		a := w.truth.view.Assignments[p]
		if a.Owner != n.id || a.Moving() || !a.Opened || n.moves.Source.HasMarker(p) || n.misplaced != nil {
			continue
		}
		if _, err := n.mem.Stat(activeDir(p)); err != nil {
			continue
		}
		w.log("the directory of %s at %s is misplaced", p, n.id)
		if err := rename(n.mem, activeDir(p), hiddenDir, fmt.Sprintf("%s/%d", hiddenDir, p.Index)); err != nil {
			w.violated("I9", "misplace %s: %v", p, err)
			return
		}
		n.misplaced = &p
		w.after(w.between(3*time.Second, 15*time.Second), func() { o.restoreMisplaced(n) })
		return
	}
}

// restoreMisplaced puts a misplaced directory back, restarting the node if it is running.
func (o *operator) restoreMisplaced(n *node) {
	w, p := o.w, n.misplaced
	if p == nil || n.lost {
		return
	}
	up := n.up()
	n.crash(true)
	n.misplaced = nil
	w.log("the directory of %s at %s is back", p, n.id)
	if _, err := n.mem.Stat(activeDir(*p)); err == nil {
		w.violated("I9", "%s has begun a copy of %s in place of the one that could not be found", n.id, p)
		return
	}
	if err := rename(n.mem, fmt.Sprintf("%s/%d", hiddenDir, p.Index), parent(*p), activeDir(*p)); err != nil {
		w.violated("I9", "find %s: %v", p, err)
		return
	}
	if up {
		n.boot()
	}
}

func parent(p cluster.PartitionID) string    { return fmt.Sprintf("/data/partitions/%d", p.Topic) }
func activeDir(p cluster.PartitionID) string { return fmt.Sprintf("%s/%d", parent(p), p.Index) }

// rename moves a directory, durably.
func rename(fs vfs.FS, from, dir, to string) error {
	err := errors.Join(fs.MkdirAll(dir, 0o700), fs.Rename(from, to))
	for _, d := range []string{dir, fs.PathDir(from), fs.PathDir(dir)} {
		f, oerr := fs.OpenDir(d)
		if oerr != nil {
			return errors.Join(err, oerr)
		}
		err = errors.Join(err, f.Sync(), f.Close())
	}
	return err
}
