package directory

import (
	"encoding/gob"
	"errors"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
	"time"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/delta"
	"github.com/naradctl/naradctl-plane/internal/destroy"
	"github.com/naradctl/naradctl-plane/internal/host/fstree"
)

const (
	baselineName = "baseline"
	// Only the most recently modified files get a checksum of their tail, because clients wait for the baseline.
	tailFiles = 64
	tailBytes = 4 << 10
	// clockTick is the longest interval in which the kernel gives two writes the same timestamp.
	clockTick = 10 * time.Millisecond
)

// baseline describes a copy's files before its service first starts, to find out later what a failed start did to
// them. It is not fsynced: without a readable baseline the copy counts as modified.
type baseline struct {
	Patterns driver.Files
	Position uint64
	Taken    time.Time
	Files    []baselineFile // in walk order
}

type baselineFile struct {
	Path        fstree.Name
	Inode, Size int64
	Modified    int64 // Unix nanoseconds
	HasTail     bool
	Tail        uint32
}

// drift is how a copy differs from its baseline, from best to worst.
type drift int

const (
	driftNone      drift = iota
	driftExtended        // files were added or appended to
	driftModified        // files were overwritten or removed, as a database does in normal operation
	driftTruncated       // data was cut off, so another start could serve an incomplete database
)

var baselineOrder = delta.Order[baselineFile, fstree.Name]{
	Key: func(f *baselineFile) fstree.Name { return f.Path }, Compare: fstree.ComparePaths,
}

func statFiles(dir string, patterns driver.Files, see func(string, fstree.Info)) (files []baselineFile, err error) {
	err = walk(dir, patterns, func(path string, info fstree.Info) error {
		if see != nil {
			see(path, info)
		}
		if s := stampOf(info); info.Mode.IsRegular() {
			files = append(files, baselineFile{
				Path: fstree.Name(path), Inode: s.inode, Size: s.size, Modified: s.modified,
			})
		}
		return nil
	})
	return files, err
}

// tailSum returns the checksum of the bytes just before the offset end. ok is false if they cannot be read.
func tailSum(path string, end int64) (sum uint32, ok bool) {
	f, err := os.Open(path)
	if err != nil {
		return 0, false
	}
	defer f.Close()
	n := min(end, tailBytes)
	hash := crc32.NewIEEE()
	_, err = io.CopyN(hash, io.NewSectionReader(f, end-n, n), n)
	return hash.Sum32(), err == nil
}

func takeBaseline(dir string, patterns driver.Files, see func(string, fstree.Info)) (baseline, error) {
	files, err := statFiles(dir, patterns, see)
	for _, i := range newest(tailFiles, len(files), func(i int) int64 { return files[i].Modified }) {
		f := &files[i]
		f.Tail, f.HasTail = tailSum(filepath.Join(dir, string(f.Path)), f.Size)
	}
	return baseline{Patterns: patterns, Taken: time.Now(), Files: files}, err
}

// compare returns the worst difference between dir and the baseline, and describes it.
func (b baseline) compare(dir string) (worst drift, detail string) {
	now, err := statFiles(dir, b.Patterns, nil)
	if err != nil {
		return driftTruncated, err.Error()
	}
	note := func(d drift, text string) {
		if d > worst {
			worst, detail = d, text
		}
	}
	var total, removed int64
	for was, is := range baselineOrder.Pairs(b.Files, now) {
		if was == nil {
			note(driftExtended, "files were added")
			continue
		}
		path := string(was.Path)
		total += was.Size
		switch {
		case is == nil:
			removed += was.Size
			note(driftModified, path+" was removed")
		case is.Size < was.Size:
			note(driftTruncated, path+" was truncated")
		case is.Inode != was.Inode:
			note(driftModified, path+" was replaced")
		case is.Size > was.Size && was.HasTail:
			if sum, ok := tailSum(filepath.Join(dir, path), was.Size); !ok || sum != was.Tail {
				note(driftModified, path+" was overwritten")
			}
			note(driftExtended, path+" has grown")
		case is.Size > was.Size || is.Modified != was.Modified:
			note(driftModified, path+" was modified")
		case b.racy(path, time.Unix(0, was.Modified)):
			note(driftExtended, path+" may have changed")
		}
	}
	if removed > total/2 {
		note(driftTruncated, "most of the data was removed")
	}
	return worst, detail
}

// racy reports whether a write after the baseline could have left both size and timestamp of a file unchanged.
func (b baseline) racy(path string, modified time.Time) bool {
	resolution := clockTick
	if modified.Nanosecond() == 0 {
		resolution = 2 * time.Second
	}
	return b.Taken.Sub(modified).Abs() < resolution && !b.Patterns.IsSealed(path) && !b.Patterns.IsAppended(path)
}

func (b baseline) write(dir string) error {
	f, err := destroy.Create(filepath.Join(dir, baselineName), 0o600, ownMetadata)
	if err != nil {
		return err
	}
	return errors.Join(gob.NewEncoder(f).Encode(b), f.Close())
}

func readBaseline(dir string) (baseline, error) {
	var b baseline
	f, err := os.Open(filepath.Join(dir, baselineName))
	if err != nil {
		return b, err
	}
	defer f.Close()
	err = gob.NewDecoder(f).Decode(&b)
	return b, err
}

// recordBaseline saves the state of a copy's files before its first start, and passes each entry to see, if that is
// set. A failure is only logged: it just prevents an automatic return to the source after a failed start.
func (a *auditor) recordBaseline(ps *partitionState, r record, see func(string, fstree.Info)) {
	ctx, cancel := a.driverContext()
	defer cancel()
	var b baseline
	patterns, err := a.opts.Driver.Files(ctx, ps.partition(r), 0)
	if err == nil {
		b, err = takeBaseline(ps.files(r).current(), patterns, see)
	}
	if err == nil {
		b.Position = r.Position
		err = b.write(ps.activeDir())
	}
	if err != nil {
		a.log.Warn("cannot record the state of an arriving copy", zap.String("partition", r.Name), zap.Error(err))
	}
}
