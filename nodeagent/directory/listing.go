package directory

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"
	"time"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/host/fstree"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// syncFSFrom is the number of files from which one sync of the file system replaces an fsync of each.
const syncFSFrom = 256

// listing builds one manifest of a partition.
type listing struct {
	dir    string
	use    driver.Files
	frozen bool
	// previous and current hold the digests of the last manifest and of this one, by path.
	previous, current map[string]knownFile
	// confirmed holds the files whose digests the destination already has, by name.
	confirmed map[string]store.File

	reader   *fstree.Reader
	tree     tree
	manifest store.Manifest
	// reread is the number of bytes that a freeze would have to read.
	reread int64
	fsyncs int
	// syncedAt is when the sync of the whole file system started, or zero.
	syncedAt time.Time
}

func (sl *slot) list(dir string, r record, use driver.Files, have map[string]store.File, frozen bool) (store.Manifest, error) {
	l := listing{
		dir: dir, use: use, frozen: frozen, confirmed: have,
		previous: sl.known, current: make(map[string]knownFile, len(sl.known)),
		reader:   fstree.NewReader(dir),
		tree:     tree{Name: r.Name, Position: r.Position, Opening: r.Opening},
		manifest: store.Manifest{LEO: cluster.Offset(r.Position), HWM: cluster.Offset(r.Position), Tree: &store.Tree{}},
	}
	err := walk(dir, use, func(path string, info fs.FileInfo) error {
		err := l.add(path, info)
		if vanished(err) && !frozen {
			return nil
		}
		return blockIfUnsupported(err)
	})
	if err != nil {
		return store.Manifest{}, err
	}
	sl.known = l.current
	if sl.tree, err = json.Marshal(l.tree); err != nil {
		return store.Manifest{}, err
	}
	if len(sl.tree) > maxTree && !frozen {
		return store.Manifest{}, blocked("the names and attributes of the partition's files exceed %d MiB", maxTree>>20)
	}
	var d store.Digests
	d.Add(sl.tree)
	m := l.manifest
	m.Pause = r.pause(l.reread + int64(len(l.tree.Entries))*entryCost)
	m.Files = append(m.Files, store.File{
		Name: treeName, Identity: fmt.Sprintf("%x", d.Blocks()), Size: cluster.Bytes(len(sl.tree)), Blocks: d.Blocks(),
	})
	slices.SortFunc(m.Files, func(a, b store.File) int { return cmp.Compare(a.Name, b.Name) })
	return m, nil
}

func (l *listing) add(path string, info fs.FileInfo) error {
	e, err := l.reader.Describe(path, info)
	if err == nil && e.HasContent() {
		err = l.addFile(path, info)
	}
	if err != nil {
		return err
	}
	if !l.frozen {
		// Times would change the listing with every write, and the copy would never converge.
		e.ModTime = nil
	}
	if what := e.Extended(); what != "" {
		l.manifest.Tree.Extended = fmt.Sprintf("%q %s", path, what)
	}
	if e.Mode.IsDir() {
		l.manifest.Tree.Directories = append(l.manifest.Tree.Directories, path)
	}
	if e.Mode&fs.ModeSocket != 0 {
		l.tree.Sockets = append(l.tree.Sockets, e)
	} else {
		l.tree.Entries = append(l.tree.Entries, e)
	}
	return nil
}

func (l *listing) addFile(path string, info fs.FileInfo) (err error) {
	k := l.previous[path]
	if !k.holds || k.stamp != stampOf(info) {
		if k, err = l.digest(path); err != nil {
			return err
		}
	}
	f := store.File{
		Name: encodeName(path), Identity: strconv.FormatInt(k.stamp.inode, 10), Size: cluster.Bytes(k.stamp.size),
		Sealed: l.use.IsSealed(path), Blocks: k.blocks, Holes: k.holes,
	}
	if l.frozen && !f.Sealed {
		// A new identity makes the destination compare all blocks, including a partial last one.
		f.Identity += "-" + strconv.FormatInt(k.stamp.changed.Nano(), 10)
	}
	if h, ok := l.confirmed[f.Name]; ok && f.Sealed && h.Identity == f.Identity && h.Size == f.Size {
		f.Blocks = nil
	}
	if k.blocks != nil {
		l.current[path] = k
	}
	switch {
	case k.holds:
	case l.use.IsAppended(path):
		l.reread += min(k.stamp.size, unfinished)
	case !f.Sealed:
		l.reread += int64(f.DataFrom(0))
	}
	l.manifest.Files = append(l.manifest.Files, f)
	return nil
}

// digest reads a file that may have changed. The result has no digests if clients are still writing to the file.
func (l *listing) digest(path string) (knownFile, error) {
	f, info, err := openRegular(filepath.Join(l.dir, path))
	if err != nil {
		return knownFile{}, err
	}
	defer f.Close()
	before, old := stampOf(info), l.previous[path]
	sealed, appended := l.use.IsSealed(path), l.use.IsAppended(path)
	sameFile := old.stamp.inode == before.inode && old.blocks != nil
	if sameFile && sealed && old.stamp.size == before.size {
		old.stamp = before
		return old, nil
	}
	syncedAt, err := l.sync(f, before)
	if err != nil {
		return knownFile{}, err
	}
	k := knownFile{stamp: before, holes: holesOf(f, before.size)}
	settled := before.settledAt(syncedAt)
	if !l.frozen && !settled && !sealed && !appended {
		return k, nil
	}
	var d store.Digests
	from := int64(0)
	if sameFile && appended {
		from = max(0, min(old.stamp.size, before.size)-unfinished) / store.BlockSize * store.BlockSize
		d = store.DigestsAfter(old.blocks[:from/store.BlockSize])
	}
	err = d.AddSparse(f, from, before.size, k.holes)
	if errors.Is(err, io.ErrUnexpectedEOF) && !l.frozen {
		return k, nil // truncated while it was read
	}
	if err == nil {
		info, err = f.Stat()
	}
	switch {
	case err != nil:
		return knownFile{}, err
	case stampOf(info) == before:
		k.holds, k.blocks = settled, d.Blocks()
	case l.frozen:
		return knownFile{}, fmt.Errorf("%q has changed during the freeze", path)
	case sealed || appended:
		k.blocks = d.Blocks()
	}
	return k, nil
}

// sync writes a file's dirty pages and returns when that started. It also write-protects mapped pages, so any later
// write updates the file's times.
func (l *listing) sync(f *os.File, s stamp) (time.Time, error) {
	// Before the freeze, a small file that changed after the file system sync is left for a later manifest.
	if !l.syncedAt.IsZero() && (l.frozen || s.size < store.BlockSize || s.settledAt(l.syncedAt)) {
		return l.syncedAt, nil
	}
	start := time.Now()
	l.fsyncs++
	if l.fsyncs == syncFSFrom {
		if err := fstree.SyncFS(f); !errors.Is(err, errors.ErrUnsupported) {
			l.syncedAt = start
			return start, err
		}
	}
	return start, f.Sync()
}

// openRegular opens a regular file for reading. If a link, pipe or directory has replaced it, the file has vanished.
func openRegular(path string) (*os.File, fs.FileInfo, error) {
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil, nil, err
	}
	info, err := f.Stat()
	if err == nil && !info.Mode().IsRegular() {
		err = &fs.PathError{Op: "open", Path: path, Err: fs.ErrNotExist}
	}
	if err != nil {
		return nil, nil, errors.Join(err, f.Close())
	}
	return f, info, nil
}

// vanished reports whether err means that a path was removed, or replaced by an entry of another type.
func vanished(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) ||
		errors.Is(err, syscall.ELOOP) || errors.Is(err, syscall.ENXIO)
}

func holesOf(f *os.File, size int64) (holes []store.Hole) {
	for from, to := range fstree.Holes(f, size, store.BlockSize) {
		holes = append(holes, store.Hole{From: from, To: to})
	}
	return holes
}

func blockIfUnsupported(err error) error {
	if _, ok := errors.AsType[*fstree.UnsupportedError](err); ok {
		return blocked("%v", err)
	}
	return err
}
