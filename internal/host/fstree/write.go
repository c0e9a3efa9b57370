package fstree

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/naradctl/naradctl-plane/internal/destroy"
)

// The evidence on which this package deletes files. It writes only to trees that are not served yet.
var (
	unlisted  = destroy.Scratch("a staged entry that the source does not list")
	rebuilt   = destroy.Scratch("a staged entry without content, which the listing reproduces")
	rehearsal = destroy.Scratch("a probe of the file system")
)

// writer creates entries and sets their metadata. It is safe for concurrent use.
type writer struct {
	dir      *Dir
	accounts *accounts
}

func newWriter(dir *Dir) writer { return writer{dir, newAccounts()} }

// create creates an entry without content.
func (w writer) create(e Entry) error {
	path := w.dir.Join(string(e.Path))
	if e.HardLink != "" {
		return unix.Linkat(w.dir.fd, string(e.HardLink), w.dir.fd, string(e.Path), 0)
	}
	switch e.Mode.Type() {
	case fs.ModeDir:
		return os.MkdirAll(path, 0o700)
	case fs.ModeSymlink:
		return os.Symlink(string(e.Link), path)
	case fs.ModeNamedPipe:
		return unix.Mkfifo(path, 0o600)
	case fs.ModeSocket:
		return unix.Mknod(path, unix.S_IFSOCK|0o600, 0)
	}
	return fmt.Errorf("unsupported file type %s", e.Mode.Type())
}

// setMetadata applies an entry's owner, extended attributes, mode and modification time. The owner comes first, because
// chown clears setuid bits and file capabilities.
func (w writer) setMetadata(e Entry) error {
	uid, userErr := w.accounts.id(userAccount, e.User)
	gid, groupErr := w.accounts.id(groupAccount, e.Group)
	if err := cmp.Or(userErr, groupErr); err != nil {
		return err
	}
	path := string(e.Path)
	if err := unix.Fchownat(w.dir.fd, path, int(uid), int(gid), unix.AT_SYMLINK_NOFOLLOW); err != nil {
		return fmt.Errorf("change the owner to %s:%s: %w", e.User, e.Group, err)
	}
	if err := w.setXattrs(w.dir.path+"/"+path, e.Xattrs); err != nil {
		return err
	}
	if e.Mode&fs.ModeSymlink == 0 {
		if err := w.dir.chmod(path, e.Mode); err != nil {
			return err
		}
	}
	return w.dir.setModTime(path, e.ModTime)
}

// Rehearse checks that this host can reproduce the entries, by trying each distinct combination of type and metadata
// in the directory scratch. It creates and removes that directory, which must be on the tree's file system.
func Rehearse(ctx context.Context, scratch string, entries []Entry) (err error) {
	if err := errors.Join(destroy.RemoveAll(scratch, rehearsal), os.Mkdir(scratch, 0o700)); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, destroy.RemoveAll(scratch, rehearsal)) }()
	type combination struct {
		mode                fs.FileMode
		user, group, xattrs string
	}
	tried := map[combination]bool{}
	dir, err := Open(scratch)
	if err != nil {
		return err
	}
	defer dir.Close()
	w := newWriter(dir)
	for i, e := range entries {
		if i > 0 && e.Attrs == entries[i-1].Attrs {
			continue
		}
		c := combination{mode: e.Mode, user: e.User, group: e.Group}
		for _, x := range e.Xattrs {
			c.xattrs += fmt.Sprintln(x.Name, len(x.Value), x.ACL)
		}
		if tried[c] {
			continue
		}
		tried[c] = true
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := w.try(e); err != nil {
			return unsupported("the destination cannot reproduce %s: %v", e.Path, err)
		}
	}
	return nil
}

func (w writer) try(e Entry) (err error) {
	e.Attrs = new(*e.Attrs)
	e.Path, e.HardLink = "probe", ""
	path := w.dir.Join(string(e.Path))
	if e.HasContent() {
		var f *os.File
		if f, err = w.dir.OpenFile(string(e.Path), os.O_CREATE|os.O_EXCL|os.O_WRONLY); err == nil {
			err = f.Close()
		}
	} else {
		err = w.create(e)
	}
	if err != nil {
		return err
	}
	return errors.Join(w.setMetadata(e), destroy.Remove(path, rehearsal))
}

// Strip reduces a tree to writable directories and regular files with one name each, so that writing to a path changes
// only that path. Strip calls keep for each remaining file. Of several hard links, the first in lexical walk order
// remains, because a Reader treats that link as having the content.
func Strip(root string, keep func(path string, info fs.FileInfo) error) error {
	seen := map[inode]bool{}
	return filepath.WalkDir(root, func(full string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() {
			return os.Chmod(full, 0o700)
		}
		info, err := d.Info()
		if err != nil {
			return err
		}
		if !info.Mode().IsRegular() || seen[inodeOf(info)] {
			return destroy.Remove(full, rebuilt)
		}
		if stat(info).Nlink > 1 {
			seen[inodeOf(info)] = true
		}
		if err := os.Chmod(full, 0o600); err != nil {
			return err
		}
		path, err := filepath.Rel(root, full)
		if err != nil {
			return err
		}
		return keep(path, info)
	})
}
