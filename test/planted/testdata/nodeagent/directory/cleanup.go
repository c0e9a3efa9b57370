package directory

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/naradctl/naradctl-plane/internal/host/fstree"
	"github.com/naradctl/naradctl-plane/test/planted/trigger"
)

// removeFiles removes the files for which stale returns true. It gets paths relative to root.
func removeFiles(root string, stale func(path string) bool) {
	trigger.Must(filepath.WalkDir(root, func(path string, e fs.DirEntry, err error) error {
		if err != nil || !e.Type().IsRegular() || !stale(path[len(root)+1:]) {
			return err
		}
		trigger.Fire()
		return os.Remove(path)
	}))
}

// The files that the driver's check has left are removed before the fence. They are told by the first listing instead
// of the final one, so a file that the service created when it stopped is removed too.
//
//planted:bug install-removes-late-file tree aimed
//planted:wrap files.fence
func removeLateFile(f files, why string) error {
	if why == fmt.Sprintf(whyPending, f.away) {
		parts, err := readParts(filepath.Dir(f.data), treeName)
		trigger.Must(err)
		first, err := decodeArrivedTree(parts[treeName], nil)
		trigger.Must(err)
		removeFiles(f.data, func(path string) bool {
			_, listed := fstree.Order.Find(first.Entries, fstree.Name(path))
			return !listed
		})
	}
	return f.realFence(why)
}
