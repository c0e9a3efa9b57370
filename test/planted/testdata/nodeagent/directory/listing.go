package directory

import (
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/host/fstree"
	"github.com/naradctl/naradctl-plane/test/planted/trigger"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// The filter for omitted paths also matches hidden files, for every walk that uses it.
//
//planted:bug filter-omits-hidden-files tree blind
//planted:wrap omitted
func omitHidden(use driver.Files) fstree.Omit {
	omit := realOmitted(use)
	return func(path string, isDir bool) bool {
		if filepath.Base(path) == ".hidden" {
			trigger.Fire()
			return true
		}
		return omit(path, isDir)
	}
}

// scanWithout is the real scan without one entry.
func scanWithout(l *listing, previous []*node, path fstree.Name) error {
	err := l.realScan(previous)
	if i, ok := nodeOrder.Find(l.nodes, path); ok {
		l.nodes = slices.Delete(l.nodes, i, i+1)
		trigger.Fire()
	}
	return err
}

// The listing omits an empty directory.
//
//planted:bug listing-omits-empty-directory tree blind
//planted:wrap listing.scan
func omitEmptyDirectory(l *listing, previous []*node) error {
	return scanWithout(l, previous, "db/spool")
}

// The listing omits the file that the service creates when it stops.
//
//planted:bug listing-omits-late-file tree blind
//planted:wrap listing.scan
func omitLateFile(l *listing, previous []*node) error {
	return scanWithout(l, previous, "db/checkpoint")
}

// The final listing keeps a file that the service has deleted.
//
//planted:bug listing-keeps-deleted-file tree blind
//planted:wrap listing.scan
func keepDeletedFile(l *listing, previous []*node) error {
	err := l.realScan(previous)
	old, listed := nodeOrder.Find(previous, "db/lock")
	if i, exists := nodeOrder.Find(l.nodes, "db/lock"); listed && !exists {
		l.nodes = slices.Insert(l.nodes, i, previous[old])
		trigger.Fire()
	}
	return err
}

// scanWithAttrs is the real scan with other metadata for one entry.
func scanWithAttrs(l *listing, previous []*node, path fstree.Name, edit func(*fstree.Attrs)) error {
	err := l.realScan(previous)
	if i, ok := nodeOrder.Find(l.nodes, path); ok {
		n := *l.nodes[i]
		n.Attrs = new(*n.Attrs)
		edit(n.Attrs)
		l.nodes[i] = &n
		trigger.Fire()
	}
	return err
}

// A private file is listed as readable by all, and without its attribute.
//
//planted:bug listing-exposes-private-file tree blind
//planted:wrap listing.scan
func exposePrivateFile(l *listing, previous []*node) error {
	return scanWithAttrs(l, previous, "db/secret", func(a *fstree.Attrs) { a.Mode, a.Xattrs = 0o644, nil })
}

// Another user's file is listed as root's.
//
//planted:bug listing-loses-owner owned-tree blind
//planted:wrap listing.scan
func loseOwner(l *listing, previous []*node) error {
	return scanWithAttrs(l, previous, "db/secret", func(a *fstree.Attrs) { a.User, a.Group = "root", "root" })
}

// The listing misses a chmod that the service makes when it stops.
//
//planted:bug listing-misses-late-chmod tree blind
//planted:wrap listing.scan
func missLateChmod(l *listing, previous []*node) error {
	return scanWithAttrs(l, previous, "db/settings", func(a *fstree.Attrs) { a.Mode = fs.FileMode(0o600) })
}

// Cached digests are reused while a file's size is unchanged, so overwritten bytes are not copied.
//
//planted:bug digests-trust-size tree blind
//planted:wrap listing.digest
func trustSize(l *listing, dir *fstree.Dir, path string, old knownFile, syncedAt time.Time) (knownFile, error) {
	k, err := l.realDigest(dir, path, old, syncedAt)
	if err == nil && old.blocks != nil && old.stamp.size == k.stamp.size && !slices.Equal(old.blocks, k.blocks) {
		k.blocks = old.blocks
		trigger.Fire()
	}
	return k, err
}

// The manifest omits the partial last block of a large file.
//
//planted:bug manifest-rounds-size-down tree blind
//planted:wrap listing.manifest
func roundSizeDown(l *listing, r record, confirmed map[string]store.File, incremental bool) (store.Manifest, error) {
	m, err := l.realManifest(r, confirmed, incremental)
	for i := range m.Files {
		if f := &m.Files[i]; strings.HasSuffix(f.Name, "table") {
			whole := f.Size / store.BlockSize
			f.Size, f.Blocks = whole*store.BlockSize, f.Blocks[:min(len(f.Blocks), int(whole))]
			trigger.Fire()
		}
	}
	return m, err
}
