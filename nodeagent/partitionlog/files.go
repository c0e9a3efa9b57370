package partitionlog

import (
	"errors"
	"fmt"
	iofs "io/fs"
	"slices"
	"strconv"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/destroy"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

const (
	segmentSuffix = ".log"
	pendingPrefix = "pending-flip-"
	dirMode       = 0o755
	writeCategory = vfs.WriteCategoryUnspecified
)

func segmentName(base cluster.Offset) string {
	return fmt.Sprintf("%020d%s", uint64(base), segmentSuffix)
}

// parseSegmentName is the inverse of segmentName. It accepts only names in exactly that format.
func parseSegmentName(name string) (base cluster.Offset, ok bool) {
	digits, ok := strings.CutSuffix(name, segmentSuffix)
	if !ok || len(digits) != 20 {
		return 0, false
	}
	n, err := strconv.ParseUint(digits, 10, 64)
	if err != nil || segmentName(cluster.Offset(n)) != name {
		return 0, false
	}
	return cluster.Offset(n), true
}

// pendingName returns the name of the pending-flip marker. The file is empty, so creating or removing it takes a single
// directory sync.
func pendingName(p store.Pending) string {
	return fmt.Sprintf("%s%d-%d", pendingPrefix, uint64(p.MoveID), uint32(p.Handoff))
}

// parsePendingName is the inverse of pendingName. It accepts only names in exactly that format.
func parsePendingName(name string) (*store.Pending, bool) {
	rest, ok := strings.CutPrefix(name, pendingPrefix)
	if !ok {
		return nil, false
	}
	m, h, ok := strings.Cut(rest, "-")
	if !ok {
		return nil, false
	}
	move, err1 := strconv.ParseUint(m, 10, 64)
	handoff, err2 := strconv.ParseUint(h, 10, 32)
	pending := store.Pending{MoveID: cluster.MoveID(move), Handoff: cluster.Handoff(handoff)}
	if err1 != nil || err2 != nil || pendingName(pending) != name {
		return nil, false
	}
	return &pending, true
}

func notExist(err error) bool { return errors.Is(err, iofs.ErrNotExist) }

// list returns the sorted names in dir. A missing directory counts as empty.
func list(fs vfs.FS, dir string) ([]string, error) {
	names, err := fs.List(dir)
	if notExist(err) {
		return nil, nil
	}
	slices.Sort(names)
	return names, err
}

// syncDir makes the entries of a directory durable.
func syncDir(fs vfs.FS, dir string) error {
	d, err := fs.OpenDir(dir)
	if err != nil {
		return fmt.Errorf("sync directory: %w", err)
	}
	if err := errors.Join(d.Sync(), d.Close()); err != nil {
		return fmt.Errorf("sync directory: %w", err)
	}
	return nil
}

// writeSynced creates a file and syncs its contents. The caller must sync the directory.
func writeSynced(fs vfs.FS, path string, b []byte) error { return writeFile(fs, path, b, true) }

func writeFile(fs vfs.FS, path string, b []byte, sync bool) error {
	f, err := destroy.On(fs).Create(path, stateOutput)
	if err != nil {
		return err
	}
	if len(b) > 0 {
		_, err = f.Write(b)
	}
	if err == nil && sync {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}

// removeIncomplete removes what an interrupted Create left in the active place. Segments there came from somewhere
// else, for example from an operator's restore, and are retained.
func removeIncomplete(fs vfs.FS, dir string) error {
	segments, _, err := readDir(fs, dir)
	if err != nil {
		return err
	}
	if len(segments) > 0 {
		return cluster.Errorf(cluster.ReasonBlocked,
			"%s holds segments that appeared after the agent started: restart the agent, or move them away", dir)
	}
	return destroy.On(fs).RemoveAll(dir, destroy.Scratch("a partition directory without segments"))
}

// dirFile is a segment file found in a copy's directory.
type dirFile struct {
	name string
	base cluster.Offset
	size int64
}

// readDir returns a copy's segments, sorted by base offset, and its pending marker, if any.
func readDir(fs vfs.FS, dir string) (segs []dirFile, pending *store.Pending, err error) {
	names, err := list(fs, dir)
	if err != nil {
		return nil, nil, fmt.Errorf("list copy: %w", err)
	}
	for _, n := range names {
		if p, ok := parsePendingName(n); ok {
			pending = p
			continue
		}
		base, ok := parseSegmentName(n)
		if !ok {
			continue
		}
		fi, err := fs.Stat(fs.PathJoin(dir, n))
		if err != nil {
			return nil, nil, fmt.Errorf("list copy: %w", err)
		}
		segs = append(segs, dirFile{name: n, base: base, size: fi.Size()})
	}
	return segs, pending, nil
}

// removePending durably removes a pending marker. It is idempotent.
func removePending(fs vfs.FS, dir string, p store.Pending) error {
	if err := destroy.On(fs).Remove(fs.PathJoin(dir, pendingName(p)), pendingMarker); err != nil && !notExist(err) {
		return fmt.Errorf("remove pending marker: %w", err)
	}
	return syncDir(fs, dir)
}

// parseDirNumber parses a directory name that is a decimal number without leading zeros.
func parseDirNumber(name string) (uint64, bool) {
	n, err := strconv.ParseUint(name, 10, 64)
	return n, err == nil && strconv.FormatUint(n, 10) == name
}
