package fstree

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"
)

type writer struct {
	accounts accounts
	buf      []byte
}

func newWriter() *writer { return &writer{accounts: newAccounts(), buf: make([]byte, maxXattrBytes)} }

// index checks that entries form a tree, and returns the type of each path. Every parent must be a directory listed
// earlier, so that no path leads through a symbolic link.
func index(entries []Entry) (map[Name]fs.FileMode, error) {
	if len(entries) == 0 || entries[0].Path != "." || entries[0].Mode.Type() != fs.ModeDir {
		return nil, errors.New("the listing does not start with the root directory")
	}
	types := make(map[Name]fs.FileMode, len(entries))
	types["."] = fs.ModeDir
	for _, e := range entries[1:] {
		path := string(e.Path)
		_, duplicate := types[e.Path]
		linkedType, linked := types[e.HardLink]
		switch {
		case !filepath.IsLocal(path), filepath.Clean(path) != path, !staysInside(path, string(e.Link)):
			return nil, fmt.Errorf("%q leads outside the tree", path)
		case duplicate, types[Name(filepath.Dir(path))] != fs.ModeDir:
			return nil, fmt.Errorf("%q is listed twice or has no parent directory", path)
		case e.HardLink != "" && (!linked || linkedType != e.Mode.Type() || e.Mode.IsDir()):
			return nil, fmt.Errorf("%q is a hard link to an unknown file", path)
		}
		types[e.Path] = e.Mode.Type()
	}
	return types, nil
}

// Apply makes the tree at root match entries. The tree must be in the state that Strip leaves, and must contain the
// files with content. Apply removes unlisted names, creates all other entries and sets the metadata. It does not sync.
func Apply(ctx context.Context, root string, entries []Entry) error {
	types, err := index(entries)
	if err != nil {
		return err
	}
	if err := prune(root, ".", types); err != nil {
		return err
	}
	for _, e := range entries {
		if err := create(root, e); err != nil {
			return fmt.Errorf("create %q: %w", e.Path, err)
		}
	}
	// Children come first, because a directory's mode may deny access to them.
	w := newWriter()
	for _, e := range slices.Backward(entries) {
		if e.HardLink != "" {
			continue
		}
		if err := cmp.Or(ctx.Err(), w.setMetadata(filepath.Join(root, string(e.Path)), e)); err != nil {
			return fmt.Errorf("set the metadata of %q: %w", e.Path, err)
		}
	}
	return nil
}

// prune removes everything below dir that is unlisted or has the wrong type.
func prune(root, dir string, types map[Name]fs.FileMode) error {
	children, err := os.ReadDir(filepath.Join(root, dir))
	if err != nil {
		return err
	}
	for _, child := range children {
		path := filepath.Join(dir, child.Name())
		if want, listed := types[Name(path)]; !listed || want != child.Type() {
			err = os.RemoveAll(filepath.Join(root, path))
		} else if child.IsDir() {
			err = prune(root, path, types)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func create(root string, e Entry) error {
	if e.HasContent() {
		return nil
	}
	path := filepath.Join(root, string(e.Path))
	if e.HardLink != "" {
		return unix.Linkat(unix.AT_FDCWD, filepath.Join(root, string(e.HardLink)), unix.AT_FDCWD, path, 0)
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

// setMetadata changes the owner first, because chown clears setuid bits and file capabilities.
func (w *writer) setMetadata(path string, e Entry) error {
	uid, userErr := w.accounts.id(userAccount, e.User)
	gid, groupErr := w.accounts.id(groupAccount, e.Group)
	if err := cmp.Or(userErr, groupErr); err != nil {
		return err
	}
	if err := unix.Lchown(path, int(uid), int(gid)); err != nil {
		return fmt.Errorf("change the owner to %s:%s: %w", e.User, e.Group, err)
	}
	if err := w.setXattrs(path, e.Xattrs); err != nil {
		return err
	}
	if e.Mode&fs.ModeSymlink == 0 {
		if err := os.Chmod(path, e.Mode); err != nil {
			return err
		}
	}
	if e.ModTime == nil {
		return nil
	}
	mtime, err := unix.TimeToTimespec(e.ModTime.time)
	if err != nil {
		return err
	}
	return unix.UtimesNanoAt(unix.AT_FDCWD, path, []unix.Timespec{mtime, mtime}, unix.AT_SYMLINK_NOFOLLOW)
}

// Rehearse checks that this host can reproduce the entries, by trying each distinct combination of type and metadata
// in the directory scratch. It creates and removes that directory, which must be on the tree's file system.
func Rehearse(ctx context.Context, scratch string, entries []Entry) (err error) {
	if err := errors.Join(os.RemoveAll(scratch), os.Mkdir(scratch, 0o700)); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(scratch)) }()
	type combination struct {
		mode                fs.FileMode
		user, group, xattrs string
	}
	tried := map[combination]bool{}
	w := newWriter()
	for _, e := range entries {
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
		if err := w.try(scratch, e); err != nil {
			return unsupported("the destination cannot reproduce %s: %v", e.Path, err)
		}
	}
	return nil
}

func (w *writer) try(scratch string, e Entry) (err error) {
	e.Path, e.HardLink = "probe", ""
	path := filepath.Join(scratch, string(e.Path))
	if e.HasContent() {
		err = os.WriteFile(path, nil, 0o600)
	} else {
		err = create(scratch, e)
	}
	if err != nil {
		return err
	}
	return errors.Join(w.setMetadata(path, e), os.Remove(path))
}

// Strip reduces a tree to writable directories and regular files with one name each, so that writing to a path
// changes only that path. It calls keep for each remaining file. Of several hard links it keeps the first in lexical
// walk order, which is the one that a Reader treats as having the content.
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
			return os.Remove(full)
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
