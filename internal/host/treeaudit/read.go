// Package treeaudit reads a directory tree for an audit, and compares two such readings.
//
// The package deliberately shares no code with fstree, which lists and reproduces trees for a move: a bug there must
// not appear on both sides of the comparison. The package changes no file, and the caller decides how to handle a
// difference.
package treeaudit

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/zeebo/xxh3"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"
)

// BlockSize is the number of bytes that one digest covers.
const BlockSize = 1 << 20

// Time is a file time.
type Time struct{ Sec, Nsec int64 }

func (t Time) time() time.Time { return time.Unix(t.Sec, t.Nsec) }

// Entry is one name in a tree, as the kernel reports it.
type Entry struct {
	// Path is relative to the root, which is ".".
	Path string
	// Mode is st_mode.
	Mode, UID, GID    uint32
	Size              int64
	Modified, Changed Time
	// Link is the target of a symbolic link, and HardLink the path of an earlier entry with the same inode.
	Link, HardLink string
	// Xattrs is sorted by name.
	Xattrs []Xattr
	// Blocks holds the XXH3-64 of each block of a file with content. See Tree.Digest.
	Blocks []uint64

	inode  [2]uint64
	linked bool
	// ctimeReliable means that any later change gives the entry another Changed time.
	ctimeReliable bool
	// digested means that Blocks is current.
	digested bool
}

// Xattr is an extended attribute.
type Xattr struct{ Name, Value string }

// HasContent reports whether the entry is the first name of a regular file.
func (e *Entry) HasContent() bool { return e.Mode&unix.S_IFMT == unix.S_IFREG && e.HardLink == "" }

// IsDir reports whether the entry is a directory.
func (e *Entry) IsDir() bool { return e.Mode&unix.S_IFMT == unix.S_IFDIR }

// Tree is an open directory tree.
type Tree struct {
	root string
	fd   int
	// Pace, if set, is called with the cost of each read in bytes. Reads are then sequential, and come from the disk
	// instead of the page cache.
	Pace func(ctx context.Context, n int) error
	// Hurry has the parts of a large file read concurrently, unless Pace is set.
	Hurry bool
}

// Open opens the tree at root.
func Open(root string) (*Tree, error) {
	fd, err := unix.Open(root, unix.O_RDONLY|unix.O_DIRECTORY|unix.O_CLOEXEC, 0)
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: root, Err: err}
	}
	return &Tree{root: root, fd: fd}, nil
}

// Close releases the tree.
func (t *Tree) Close() { _ = unix.Close(t.fd) } // read-only

// call retries an interrupted system call, and adds the path to its error.
func (t *Tree) call(op, path string, do func() error) error {
	err := do()
	for err == unix.EINTR {
		err = do()
	}
	if err != nil {
		return &fs.PathError{Op: op, Path: t.root + "/" + path, Err: err}
	}
	return nil
}

func (t *Tree) open(path string) (fd int, err error) {
	err = t.call("open", path, func() (err error) {
		fd, err = unix.Openat(t.fd, path, unix.O_RDONLY|unix.O_NOFOLLOW|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
		return err
	})
	return fd, err
}

// List returns the entries that skip does not exclude: the root first, then depth first and by name. An entry that has
// not changed since the earlier reading costs one lstat, and both readings may share that entry to save memory. A
// changed entry keeps its old Blocks, but is not digested.
func (t *Tree) List(ctx context.Context, skip func(path string) bool, earlier []*Entry) ([]*Entry, error) {
	began := time.Now()
	paths, err := t.appendPaths(append(make([]string, 0, len(earlier)+1), "."), ".", skip, earlier)
	if err != nil {
		return nil, err
	}
	entries := make([]*Entry, len(paths))
	for i, path := range paths {
		for len(earlier) > 0 && order(earlier[0].Path, path) < 0 {
			earlier = earlier[1:]
		}
		if len(earlier) > 0 && earlier[0].Path == path {
			entries[i], earlier = earlier[0], earlier[1:]
		}
	}
	const entryCost = 1 << 10
	err = t.each(ctx, len(entries), 256, func(i int) error {
		now, before := Entry{Path: paths[i]}, entries[i]
		err := t.describe(&now, before, began)
		if before == nil || !now.canShare(before) {
			entries[i] = new(now)
		}
		return cmp.Or(err, t.pace(ctx, entryCost))
	})
	if err != nil {
		return nil, err
	}
	first := map[[2]uint64]string{}
	for _, e := range entries {
		if e.linked {
			if e.HardLink = first[e.inode]; e.HardLink == "" {
				first[e.inode] = e.Path
			}
		}
	}
	return entries, nil
}

// order compares paths as List sorts them.
func order(a, b string) int {
	if a == b {
		return 0
	}
	key := func(path string) string {
		if path == "." {
			return ""
		}
		return strings.ReplaceAll(path, "/", "\x00")
	}
	return strings.Compare(key(a), key(b))
}

func (t *Tree) appendPaths(paths []string, dir string, skip func(string) bool, earlier []*Entry) ([]string, error) {
	children, err := t.children(dir, earlier)
	for _, c := range children {
		if err != nil || skip(c.path) {
			continue
		}
		if paths = append(paths, c.path); c.isDir {
			paths, err = t.appendPaths(paths, c.path, skip, earlier)
		}
	}
	return paths, err
}

type child struct {
	path  string
	isDir bool
}

// children lists a directory by name. If it has not changed, the earlier reading has the names.
func (t *Tree) children(dir string, earlier []*Entry) (out []child, _ error) {
	prefix := strings.TrimPrefix(dir+"/", "./")
	if i, ok := slices.BinarySearchFunc(earlier, dir, func(e *Entry, p string) int { return order(e.Path, p) }); ok {
		if now := (Entry{Path: dir}); t.stat(&now) == nil && now.unchangedSince(earlier[i]) {
			for i++; i < len(earlier) && strings.HasPrefix(earlier[i].Path, prefix); i++ {
				if e := earlier[i]; !strings.Contains(e.Path[len(prefix):], "/") {
					out = append(out, child{e.Path, e.IsDir()})
				}
			}
			return out, nil
		}
	}
	fd, err := t.open(dir)
	if err != nil {
		return nil, err
	}
	f := os.NewFile(uintptr(fd), t.root+"/"+dir)
	found, err := f.ReadDir(-1)
	for _, e := range found {
		out = append(out, child{prefix + e.Name(), e.IsDir()})
	}
	slices.SortFunc(out, func(a, b child) int { return strings.Compare(a.path, b.path) })
	return out, errors.Join(err, f.Close())
}

// stat sets the fields that lstat returns.
func (t *Tree) stat(e *Entry) error {
	var st unix.Stat_t
	err := t.call("lstat", e.Path, func() error { return unix.Fstatat(t.fd, e.Path, &st, unix.AT_SYMLINK_NOFOLLOW) })
	e.Mode, e.UID, e.GID, e.Size = uint32(st.Mode), st.Uid, st.Gid, st.Size
	e.Modified.Sec, e.Modified.Nsec = st.Mtim.Unix()
	e.Changed.Sec, e.Changed.Nsec = st.Ctim.Unix()
	e.inode, e.linked = [2]uint64{uint64(st.Dev), st.Ino}, st.Nlink > 1 && !e.IsDir()
	return err
}

func (e *Entry) unchangedSince(before *Entry) bool {
	return before.ctimeReliable && before.inode == e.inode && before.Changed == e.Changed &&
		before.Modified == e.Modified && before.Size == e.Size
}

// canShare reports whether the earlier entry equals the newly described one. A hard link is never shared, because its
// HardLink depends on the other entries of the reading.
func (e *Entry) canShare(before *Entry) bool {
	return e.unchangedSince(before) && e.ctimeReliable && !e.linked && !before.linked &&
		e.Mode == before.Mode && e.UID == before.UID && e.GID == before.GID
}

func (t *Tree) describe(e, before *Entry, began time.Time) (err error) {
	if err := t.stat(e); err != nil {
		return err
	}
	tick := 10 * time.Millisecond
	if e.Changed.Nsec == 0 {
		tick = 2 * time.Second
	}
	e.ctimeReliable = began.Sub(e.Changed.time()) > tick
	if before != nil {
		e.Blocks = before.Blocks
		if e.unchangedSince(before) {
			e.Link, e.Xattrs, e.digested = before.Link, before.Xattrs, before.digested
			return nil
		}
	}
	if e.Mode&unix.S_IFMT == unix.S_IFLNK {
		if e.Link, err = os.Readlink(t.root + "/" + e.Path); err != nil {
			return err
		}
	}
	return t.call("read the attributes of", e.Path, func() (err error) {
		e.Xattrs, err = readXattrs(t.root + "/" + e.Path)
		return err
	})
}

// Access describes the mode, owner and extended attributes of a directory. It returns "" if they cannot be read.
func Access(dir string) string {
	var st unix.Stat_t
	xattrs, err := readXattrs(dir + "/.")
	if err != nil || unix.Stat(dir, &st) != nil {
		return ""
	}
	digest := xxh3.Hash(fmt.Appendf(nil, "%q", xattrs)) // the values may be confidential
	return fmt.Sprintf("mode %04o, owner %d:%d and attribute digest %x", st.Mode&0o7777, st.Uid, st.Gid, digest)
}

// readXattrs omits the attributes that each host's security policy assigns.
func readXattrs(path string) (out []Xattr, _ error) {
	names, err := sized(func(b []byte) (int, error) { return unix.Llistxattr(path, b) })
	if errors.Is(err, errors.ErrUnsupported) {
		return nil, nil
	}
	for name := range strings.SplitSeq(names, "\x00") {
		switch name {
		case "", "security.selinux", "security.ima", "security.evm":
			continue
		}
		value, err := sized(func(b []byte) (int, error) { return unix.Lgetxattr(path, name, b) })
		if err != nil {
			return nil, err
		}
		out = append(out, Xattr{name, value})
	}
	slices.SortFunc(out, func(a, b Xattr) int { return strings.Compare(a.Name, b.Name) })
	return out, err
}

// sized makes a system call that returns the length of its result if it gets no buffer.
func sized(read func([]byte) (int, error)) (string, error) {
	n, err := read(nil)
	if err != nil || n == 0 {
		return "", err
	}
	b := make([]byte, n)
	if n, err = read(b); err != nil {
		return "", err
	}
	return string(b[:n]), nil
}

// readSize is less than a block, so that the data is hashed from the CPU cache.
const readSize = 256 << 10

var (
	buffers    = sync.Pool{New: func() any { return new([readSize]byte) }}
	zeroDigest = sync.OnceValue(func() uint64 { return xxh3.Hash(make([]byte, BlockSize)) })
)

// Digest reads the files among the entries that are not digested. If expect is set and returns digests for a file,
// Digest rereads only the last block, each block that was expected to change, and the block after each change, which an
// overlong write would damage. Either way, every digest comes from the file.
func (t *Tree) Digest(ctx context.Context, entries []*Entry, expect func(*Entry) []uint64) error {
	var files []*Entry
	var expected [][]uint64
	for _, e := range entries {
		if e.HasContent() && !e.digested {
			if files, expected = append(files, e), append(expected, nil); expect != nil {
				expected[len(files)-1] = expect(e)
			}
		}
	}
	return t.each(ctx, len(files), 1, func(i int) error { return t.digest(ctx, files[i], expected[i]) })
}

func (t *Tree) digest(ctx context.Context, e *Entry, expected []uint64) error {
	fd, err := t.open(e.Path)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	if t.Pace != nil {
		dropCache(fd)
		defer dropCache(fd) // leave the cache to running services
	}
	blocks := make([]uint64, (e.Size+BlockSize-1)/BlockSize)
	unchanged := func(i int) bool {
		return i < 0 || i < min(len(expected), len(e.Blocks), len(blocks)-1) && expected[i] == e.Blocks[i]
	}
	digestBlock := func(i int) error {
		at := int64(i) * BlockSize
		n := min(BlockSize, e.Size-at)
		switch {
		case unchanged(i-1) && unchanged(i):
			blocks[i] = e.Blocks[i]
		case n == BlockSize && isHole(fd, at):
			blocks[i] = zeroDigest()
		default:
			err := t.call("read", e.Path, func() (err error) {
				blocks[i], err = hashRange(fd, at, at+n)
				return err
			})
			return cmp.Or(err, t.pace(ctx, int(n)), ctx.Err())
		}
		return nil
	}
	const run = 32 // long runs of blocks keep readahead effective
	if t.Hurry && len(blocks) > run {
		err = t.each(ctx, len(blocks), run, digestBlock)
	} else {
		for i := 0; i < len(blocks) && err == nil; i++ {
			err = digestBlock(i)
		}
	}
	if err != nil {
		return err
	}
	e.Blocks, e.digested = blocks, true
	return nil
}

func isHole(fd int, at int64) bool {
	data, err := unix.Seek(fd, at, unix.SEEK_DATA)
	return err == unix.ENXIO || err == nil && data >= at+BlockSize
}

func hashRange(fd int, at, end int64) (uint64, error) {
	buf := buffers.Get().(*[readSize]byte)
	defer buffers.Put(buf)
	var hash xxh3.Hasher
	for ; at < end; at += readSize {
		b := buf[:min(readSize, end-at)]
		if err := readFull(fd, b, at); err != nil {
			return 0, err
		}
		_, _ = hash.Write(b) // never fails
	}
	return hash.Sum64(), nil
}

func readFull(fd int, b []byte, at int64) error {
	for len(b) > 0 {
		n, err := unix.Pread(fd, b, at)
		if err != nil || n == 0 {
			return cmp.Or(err, io.ErrUnexpectedEOF)
		}
		b, at = b[n:], at+int64(n)
	}
	return nil
}

func (t *Tree) pace(ctx context.Context, n int) error {
	if t.Pace == nil {
		return nil
	}
	return t.Pace(ctx, n)
}

// each calls do for the indexes below n, at least batch at a time. It is concurrent unless the tree is paced.
func (t *Tree) each(ctx context.Context, n, batch int, do func(i int) error) error {
	g, ctx := errgroup.WithContext(ctx)
	workers := min(runtime.GOMAXPROCS(0), 8)
	if t.Pace != nil {
		workers = 1
	}
	g.SetLimit(workers)
	batch = max(batch, n/(16*workers))
	for from := 0; from < n; from += batch {
		g.Go(func() error {
			err := ctx.Err()
			for i := from; i < min(from+batch, n) && err == nil; i++ {
				err = do(i)
			}
			return err
		})
	}
	return g.Wait()
}
