package directory

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

const (
	// treeName is a file of each manifest that is not among the partition's: what else makes a copy. The others begin with filePrefix.
	treeName   = "tree"
	filePrefix = "="
	// settled is how long ago a file's last change must be, when it is synced, for its times to tell of later ones.
	settled = time.Second
	// unfinished is how much a start after a crash may cut from an appended file.
	unfinished = 16 << 20
	maxTree    = 64 << 20
)

// tree is what a copy has beside the contents of its files.
type tree struct {
	Name     string `json:"name"`
	Position uint64 `json:"position,omitempty"`
	// Opening is how long the source took to open it.
	Opening time.Duration `json:"opening,omitempty"`
	Entries []entry       `json:"entries"`
}

// entry is a file, a directory or a link. Owners travel by name: numbers differ between hosts.
type entry struct {
	Path  string      `json:"path"`
	Mode  fs.FileMode `json:"mode"`
	User  string      `json:"user,omitempty"`
	Group string      `json:"group,omitempty"`
	Link  string      `json:"link,omitempty"`
}

// stamp changes with a file.
type stamp struct {
	inode, size    int64
	mtime, changed syscall.Timespec
}

func stampOf(info fs.FileInfo) stamp {
	st, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return stamp{size: info.Size()}
	}
	return stamp{inode: int64(st.Ino), size: info.Size(), mtime: st.Mtim, changed: st.Ctim}
}

// settledAt says that a file's last change was long enough before now.
func (s stamp) settledAt(now time.Time) bool {
	last := max(time.Duration(s.mtime.Nano()), time.Duration(s.changed.Nano()))
	return time.Duration(now.UnixNano())-last >= settled
}

// knownFile are digests that were made of a file.
type knownFile struct {
	stamp stamp
	// holds says that the digests are right for as long as the stamp is the same.
	holds  bool
	blocks []uint64
}

// encodeName makes a plain name of a path.
func encodeName(path string) string { return filePrefix + url.PathEscape(path) }

// decodeName returns the path below the copy's directory, which it can't leave.
func decodeName(name string) (string, error) {
	escaped, ok := strings.CutPrefix(name, filePrefix)
	path, err := url.PathUnescape(escaped)
	if !ok || err != nil || !filepath.IsLocal(path) || filepath.Clean(path) != path || path == "." || encodeName(path) != name {
		return "", cluster.Invalid("name", "%q is not the name of a partition's file", name)
	}
	return path, nil
}

// Manifest implements store.PartitionStore.
//
// Without a freeze a file that clients write to is listed without digests: it is copied as it is, and compared when it is frozen.
func (s *Store) Manifest(p cluster.PartitionID, known []store.File) (store.Manifest, error) {
	sl := s.locked(p)
	defer sl.structure.Unlock()
	r, open := sl.active()
	if r == nil || !open {
		return store.Manifest{}, notOpen(p)
	}
	frozen := sl.view.token != nil
	if r.Adopted != "" && !frozen {
		if err := renamable(r.Adopted); err != nil {
			return store.Manifest{}, err
		}
	}
	ctx, cancel := s.callTime()
	defer cancel()
	keep := hold
	if r.Frozen {
		keep = 0
	}
	use, err := s.opts.Driver.Files(ctx, s.partition(sl, *r), keep)
	if err != nil {
		return store.Manifest{}, fmt.Errorf("manifest of partition %s: %w", p, err)
	}
	sl.heldFiles.Store(&heldFiles{use, time.Now().Add(keep)})
	have := map[string]store.File{}
	for _, f := range known {
		have[f.Name] = f
	}
	m, err := sl.list(s.files(sl, *r).now(), *r, use, have, frozen)
	if err != nil {
		return store.Manifest{}, fmt.Errorf("manifest of partition %s: %w", p, err)
	}
	sl.view.Lock()
	sl.view.copies[activeSpot] = &shown{*r, m.Bytes()}
	sl.view.Unlock()
	return m, nil
}

func (sl *slot) list(dir string, r record, use driver.Files, have map[string]store.File, frozen bool) (store.Manifest, error) {
	t := tree{Name: r.Name, Position: r.Position, Opening: r.Opening}
	m := store.Manifest{LEO: cluster.Offset(r.Position), HWM: cluster.Offset(r.Position)}
	now := map[string]knownFile{}
	again := int64(0) // what a freeze would have to read
	err := walk(dir, use, func(path string, info fs.FileInfo) error {
		e, err := describe(dir, path, info)
		if err != nil {
			return err
		}
		t.Entries = append(t.Entries, e)
		if !info.Mode().IsRegular() {
			return nil
		}
		k, err := sl.digest(filepath.Join(dir, path), path, use, frozen)
		if errors.Is(err, fs.ErrNotExist) && !frozen {
			t.Entries = t.Entries[:len(t.Entries)-1]
			return nil
		}
		if err != nil {
			return err
		}
		f := store.File{Name: encodeName(path), Identity: fmt.Sprint(k.stamp.inode), Size: cluster.Bytes(k.stamp.size), Sealed: use.IsSealed(path), Blocks: k.blocks}
		if frozen && !f.Sealed {
			// Another identity has all blocks compared, the unfinished last one too.
			f.Identity += "-" + fmt.Sprint(k.stamp.changed.Nano())
		}
		if h, ok := have[f.Name]; ok && f.Sealed && h.Identity == f.Identity && h.Size == f.Size {
			f.Blocks = nil
		}
		if k.blocks != nil {
			now[path] = k
		}
		switch {
		case k.holds:
		case use.IsAppended(path):
			again += min(k.stamp.size, unfinished)
		case !f.Sealed:
			again += k.stamp.size
		}
		m.Files = append(m.Files, f)
		return nil
	})
	if err != nil {
		return m, err
	}
	sl.known = now
	m.Pause = r.pause(again)
	if sl.tree, err = json.Marshal(t); err != nil {
		return m, err
	}
	if len(sl.tree) > maxTree {
		return m, fmt.Errorf("%d files and directories are too many for one partition", len(t.Entries))
	}
	var d store.Digests
	d.Add(sl.tree)
	m.Files = append(m.Files, store.File{Name: treeName, Identity: fmt.Sprintf("%x", d.Blocks()), Size: cluster.Bytes(len(sl.tree)), Blocks: d.Blocks()})
	slices.SortFunc(m.Files, func(a, b store.File) int { return cmp.Compare(a.Name, b.Name) })
	return m, nil
}

// diskRate is how many bytes of a file two hosts read in a second, one after the other, to compare it: of a plain disk.
const diskRate = 100 << 20

// pause is how long clients are likely to wait for a move, if so many bytes have to be compared while the partition is frozen. The copy is opened twice, to
// prove it and to serve it, each time in about as long as the source took, which is known in whole seconds.
func (r record) pause(bytes int64) time.Duration {
	return time.Second + 2*r.Opening + time.Duration(float64(bytes)/diskRate*float64(time.Second))
}

// walk calls fn for all that belongs to a copy, by path below dir; "." is dir itself.
func walk(dir string, use driver.Files, fn func(path string, info fs.FileInfo) error) error {
	return filepath.WalkDir(dir, func(full string, d fs.DirEntry, err error) error {
		if errors.Is(err, fs.ErrNotExist) && full != dir {
			return nil // gone since its directory was read
		}
		if err != nil {
			return err
		}
		path, err := filepath.Rel(dir, full)
		if err != nil {
			return err
		}
		if path != "." && use.IsOmitted(path) {
			if d.IsDir() {
				return fs.SkipDir
			}
			return nil
		}
		info, err := d.Info()
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err != nil {
			return err
		}
		if m := info.Mode(); !m.IsRegular() && !m.IsDir() && m&fs.ModeSymlink == 0 {
			return nil // sockets and the like are of a running process
		}
		return fn(path, info)
	})
}

// describe refuses what can't be carried whole.
func describe(dir, path string, info fs.FileInfo) (entry, error) {
	e := entry{Path: path, Mode: info.Mode() & (fs.ModeType | fs.ModePerm)}
	st, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return e, nil
	}
	e.User, e.Group = ownerNames(st.Uid, st.Gid)
	switch {
	case info.IsDir() && path != ".":
		parent, err := os.Lstat(filepath.Dir(filepath.Join(dir, path)))
		if err != nil {
			return e, err
		}
		if up, ok := parent.Sys().(*syscall.Stat_t); ok && up.Dev != st.Dev {
			return e, blocked("%s is a mount point: only what lies on the partition's own file system is moved", path)
		}
	case info.Mode()&fs.ModeSymlink != 0:
		to, err := os.Readlink(filepath.Join(dir, path))
		if err != nil {
			return e, err
		}
		if filepath.IsAbs(to) || !filepath.IsLocal(filepath.Join(filepath.Dir(path), to)) {
			return e, blocked("%s is a link to %s, outside of the partition: what is there would not be moved", path, to)
		}
		e.Link = to
	}
	return e, nil
}

func blocked(format string, args ...any) error {
	e := cluster.Errorf(cluster.ReasonBlocked, format, args...)
	e.Blockers = []string{e.Message}
	return e
}

// digest returns a file's digests, from memory where they are sure to hold. Without them it is a file that clients write to.
func (sl *slot) digest(full, path string, use driver.Files, frozen bool) (knownFile, error) {
	f, err := os.Open(full)
	if err != nil {
		return knownFile{}, err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return knownFile{}, err
	}
	before, k := stampOf(info), sl.known[path]
	same := k.stamp.inode == before.inode
	switch {
	case same && k.holds && k.stamp == before:
		return k, nil
	case same && use.IsSealed(path) && k.blocks != nil && k.stamp.size == before.size:
		k.stamp = before
		return k, nil
	}
	// What is read counts only as far as it is on disk.
	begun := time.Now()
	if err := f.Sync(); err != nil {
		return knownFile{}, err
	}
	holds := before.settledAt(begun)
	if !frozen && !holds && !use.IsSealed(path) && !use.IsAppended(path) {
		return knownFile{stamp: before}, nil
	}
	var d store.Digests
	from := int64(0)
	if same && use.IsAppended(path) && k.blocks != nil {
		// All but the end is as it was.
		from = max(0, min(k.stamp.size, before.size)-unfinished) / store.BlockSize * store.BlockSize
		d = store.DigestsAfter(k.blocks[:from/store.BlockSize])
	}
	if err := d.AddFrom(f, from, before.size); err != nil {
		if errors.Is(err, io.ErrUnexpectedEOF) && !frozen {
			return knownFile{stamp: before}, nil // it was cut meanwhile
		}
		return knownFile{}, err
	}
	if info, err = f.Stat(); err != nil {
		return knownFile{}, err
	}
	after := stampOf(info)
	switch {
	case after == before:
		return knownFile{stamp: before, holds: holds, blocks: d.Blocks()}, nil
	case frozen:
		return knownFile{}, fmt.Errorf("%s has changed during the freeze", path)
	case use.IsAppended(path) || use.IsSealed(path):
		return knownFile{stamp: before, blocks: d.Blocks()}, nil
	}
	return knownFile{stamp: before}, nil
}

// readFile is an open file.
type readFile struct {
	*os.File
	size int64
}

func (f readFile) Size() int64 { return f.size }

// memoryFile is the tree.
type memoryFile struct{ *strings.Reader }

func (memoryFile) Close() error { return nil }

func (s *Store) OpenFile(p cluster.PartitionID, name string) (store.ReadFile, error) {
	sl := s.locked(p)
	defer sl.structure.Unlock()
	r, open := sl.active()
	if r == nil || !open {
		return nil, notOpen(p)
	}
	if name == treeName {
		return memoryFile{strings.NewReader(string(sl.tree))}, nil
	}
	path, err := decodeName(name)
	if err != nil {
		return nil, err
	}
	f, err := os.Open(filepath.Join(s.files(sl, *r).now(), path))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, cluster.NotFound("partition %s has no file %s any more", p, path)
	}
	if err != nil {
		return nil, err
	}
	info, err := f.Stat()
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	if k := sl.known[path]; k.holds && k.stamp != stampOf(info) {
		// Its digests are of what it was: the next manifest has others.
		return nil, errors.Join(cluster.NotFound("file %s of partition %s has changed since it was listed", path, p), f.Close())
	}
	return readFile{f, info.Size()}, nil
}

// sizeOf adds up the files of a directory; what is missing has none.
func sizeOf(dir string) (n cluster.Bytes, err error) {
	err = walk(dir, driver.Files{}, func(_ string, info fs.FileInfo) error {
		if info.Mode().IsRegular() {
			n += cluster.Bytes(info.Size())
		}
		return nil
	})
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	return n, err
}
