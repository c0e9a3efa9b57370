package directory

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/host/fstree"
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
	// maxTree bounds the encoded listing.
	maxTree = 256 << 20
	// entryCost is the time that a freeze spends on one entry's metadata, expressed in bytes read at diskRate.
	entryCost = 4 << 10
)

// tree is what a copy has beside the contents of its files.
type tree struct {
	Name     string `json:"name"`
	Position uint64 `json:"position,omitempty"`
	// Opening is how long the source took to open it.
	Opening time.Duration  `json:"opening,omitempty"`
	Entries []fstree.Entry `json:"entries"`
	// Sockets are listed separately, so that older agents ignore them.
	Sockets []fstree.Entry `json:"sockets,omitempty"`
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
	mtime, ctime := statTimes(st)
	return stamp{inode: int64(st.Ino), size: info.Size(), mtime: mtime, changed: ctime}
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
	holes  []store.Hole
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
	use, err := s.opts.Driver.Files(ctx, s.forListing(sl, *r), keep)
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
		if vanished(err) && full != dir {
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
		if vanished(err) {
			return nil
		}
		if err != nil {
			return err
		}
		return fn(path, info)
	})
}

func blocked(format string, args ...any) error {
	e := cluster.Errorf(cluster.ReasonBlocked, format, args...)
	e.Blockers = []string{e.Message}
	return e
}

// readFile is an open file.
type readFile struct {
	*os.File
	size int64
}

func (f readFile) Size() int64 { return f.size }

// memoryFile is the tree.
type memoryFile struct{ *bytes.Reader }

func (memoryFile) Close() error { return nil }

func (s *Store) OpenFile(p cluster.PartitionID, name string) (store.ReadFile, error) {
	sl := s.locked(p)
	defer sl.structure.Unlock()
	r, open := sl.active()
	if r == nil || !open {
		return nil, notOpen(p)
	}
	if name == treeName {
		return memoryFile{bytes.NewReader(sl.tree)}, nil
	}
	path, err := decodeName(name)
	if err != nil {
		return nil, err
	}
	f, info, err := openRegular(filepath.Join(s.files(sl, *r).now(), path))
	if vanished(err) {
		return nil, cluster.NotFound("partition %s has no file %s any more", p, path)
	}
	if err != nil {
		return nil, err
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
			n += cluster.Bytes(fstree.Allocated(info))
		}
		return nil
	})
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	return n, err
}
