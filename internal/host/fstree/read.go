package fstree

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/naradctl/naradctl-plane/internal/cmdline"
)

// Reader describes the entries of a tree during one walk. It is not safe for concurrent use.
type Reader struct {
	root     string
	accounts *accounts
	attrs    Interner
	device   uint64
	anyLink  bool
	// linked maps inodes with several names to the first name seen.
	linked map[typedInode]Name
}

type inode struct{ device, number uint64 }

// typedInode includes the type, because an inode number may be reused for another kind of entry during a walk.
type typedInode struct {
	inode
	kind fs.FileMode
}

func stat(info fs.FileInfo) *syscall.Stat_t { return info.Sys().(*syscall.Stat_t) }

func inodeOf(info fs.FileInfo) inode { return inode{uint64(stat(info).Dev), stat(info).Ino} }

// NewReader returns a Reader for the tree at root.
func NewReader(root string) *Reader {
	return &Reader{root: root, accounts: newAccounts(), attrs: Interner{}, linked: map[typedInode]Name{}}
}

// KeepIDs makes the entries name users and groups by their IDs, which then are the same on every host.
func (r *Reader) KeepIDs() { r.accounts.numeric = true }

// KeepLinks makes Describe accept every symbolic link, for a tree whose links are resolved in another root.
func (r *Reader) KeepLinks() { r.anyLink = true }

// Describe returns the entry for a relative path and its lstat result. The root must be described first. The error
// is an *UnsupportedError if the entry cannot be reproduced on another host.
func (r *Reader) Describe(path string, info Info) (e Entry, err error) {
	id := inode{info.Device, info.Inode}
	if path == "." {
		r.device = id.device
	}
	switch {
	case len(path) > MaxPath:
		return e, unsupported("the path %.80s... is longer than %d bytes: shorten it", path, MaxPath)
	case info.Mode&fs.ModeDevice != 0:
		return e, unsupported("%s is a device node, which refers to this host's hardware: remove or omit it", path)
	case info.Mode.IsDir() && id.device != r.device:
		return e, unsupported("%s is a mount point: only the partition's own file system is moved", path)
	}
	a := Attrs{Mode: info.Mode}
	if a.User, err = r.accounts.name(userAccount, info.UID); err != nil {
		return e, err
	}
	if a.Group, err = r.accounts.name(groupAccount, info.GID); err != nil {
		return e, err
	}
	if a.Mode&fs.ModeSymlink != 0 {
		if a.Link, err = r.readLink(path); err != nil {
			return e, err
		}
	}
	if a.Xattrs, err = r.xattrs(r.root + "/" + path); err != nil {
		return e, err
	}
	if info.HardLinked {
		key := typedInode{id, info.Mode.Type()}
		if a.HardLink = r.linked[key]; a.HardLink == "" {
			r.linked[key] = Name(path)
		}
	}
	return Entry{Path: Name(path), ModTime: info.ModTime, Attrs: r.attrs.Intern(a)}, nil
}

// readLink rejects links that would point to something else once the tree has moved.
func (r *Reader) readLink(path string) (Name, error) {
	full := filepath.Join(r.root, path)
	target, err := os.Readlink(full)
	if errors.Is(err, syscall.EINVAL) {
		return "", &fs.PathError{Op: "readlink", Path: full, Err: fs.ErrNotExist} // it is no longer a link
	}
	if err != nil || r.anyLink {
		return Name(target), err
	}
	if filepath.IsAbs(target) && within(target, r.root) {
		return "", unsupported("%s is an absolute link into the partition, which has another path on the destination; "+
			"make it relative: ln -sfnr %s %s", path, cmdline.AlwaysQuote(target), cmdline.AlwaysQuote(full))
	}
	if !staysInside(path, target) || r.resolvesOutside(full) {
		return "", unsupported("%s is a link to %s, outside of the partition: its target would not be moved",
			path, target)
	}
	return Name(target), nil
}

// resolvesOutside detects a link that leaves the tree through another link.
func (r *Reader) resolvesOutside(link string) bool {
	resolved, err := filepath.EvalSymlinks(link)
	if err != nil {
		return false // dangling or circular
	}
	root, err := filepath.EvalSymlinks(r.root)
	return err == nil && !within(resolved, root)
}

func staysInside(link, target string) bool {
	return !filepath.IsAbs(target) && filepath.IsLocal(filepath.Join(filepath.Dir(link), target))
}

func within(path, dir string) bool {
	rel, err := filepath.Rel(dir, path)
	return err == nil && filepath.IsLocal(rel)
}
