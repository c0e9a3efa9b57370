package postgresql

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
	"github.com/naradctl/naradctl-plane/internal/host/fstree"
)

// An inventory lists the files of every database with their sizes. Replay creates and extends files immediately, even
// while their pages are only in memory, so a proven standby's sizes are final. The source has been shut down, so its
// inventory can be taken after the flip.
//
// Left out are temporary relations, free space and visibility maps, and the transaction status files, which a standby
// writes only at its next restartpoint.

var (
	databaseDir  = regexp.MustCompile(`^(\d+|PG_\d+_\d+)$`)
	relationFile = regexp.MustCompile(`^\d+(\.\d+)?$`)
	// markerFiles are the other files without which a database cannot be opened.
	markerFiles = []string{"PG_VERSION", "pg_filenode.map"}
)

const inventoryHeader = "postgresql inventory 1, block size "

// replayedPath is the path of the inventory line that holds the standby's position. Release 0.5 does not know it, and
// ignores it like any file that only the standby has.
const replayedPath = ":replayed"

// inventory is encoded as its header and one line of "SIZE PATH" per file.
type inventory struct {
	blockSize int64
	// replayed is the end of the last record that the standby had replayed. It is zero from release 0.5.
	replayed int64
	sizes    map[string]int64
}

func (inv inventory) encode() []byte {
	text := fmt.Appendf(nil, "%s%d\n%d %s\n", inventoryHeader, inv.blockSize, inv.replayed, replayedPath)
	for path, size := range inv.sizes {
		text = append(strconv.AppendInt(text, size, 10), ' ')
		text = append(append(text, path...), '\n')
	}
	return text
}

func decodeInventory(text []byte) (inv inventory, err error) {
	head, body, _ := strings.Cut(string(text), "\n")
	blockSize, ok := strings.CutPrefix(head, inventoryHeader)
	if !ok {
		return inv, fmt.Errorf("the inventory has an unknown format: %w", errors.ErrUnsupported)
	}
	if inv.blockSize, err = strconv.ParseInt(blockSize, 10, 32); err != nil || inv.blockSize < pageHeaderSize {
		return inv, fmt.Errorf("the inventory has the block size %.20q", blockSize)
	}
	inv.sizes = map[string]int64{}
	for line := range strings.Lines(body) {
		number, path, ok := strings.Cut(strings.TrimSuffix(line, "\n"), " ")
		size, err := strconv.ParseInt(number, 10, 64)
		if !ok || err != nil || size < 0 {
			return inv, fmt.Errorf("the inventory has the invalid line %.80q", line)
		}
		inv.sizes[path] = size
	}
	inv.replayed = inv.sizes[replayedPath]
	delete(inv.sizes, replayedPath)
	return inv, nil
}

// databaseFiles returns the sizes of the files that an inventory lists. Like the server, and unlike a base backup, it
// follows symbolic links.
func databaseFiles(ctx context.Context, dataDir string) (map[string]int64, error) {
	sizes := map[string]int64{}
	// The depths are those of global, base/DATABASE and pg_tblspc/TABLESPACE/VERSION/DATABASE.
	for dir, depth := range map[string]int{"global": 0, "base": 1, "pg_tblspc": 3} {
		if err := listDatabaseDir(ctx, dataDir, dir, depth, sizes); err != nil {
			return nil, fmt.Errorf("list the files of the databases: %w", err)
		}
	}
	return sizes, nil
}

func listDatabaseDir(ctx context.Context, dataDir, path string, depth int, sizes map[string]int64) error {
	dir, err := fstree.Open(filepath.Join(dataDir, path))
	if errors.Is(err, syscall.ENOTDIR) {
		return nil
	}
	if err != nil {
		return err
	}
	defer dir.Close()
	f, err := dir.OpenFile(".", os.O_RDONLY)
	if err != nil {
		return err
	}
	names, err := f.Readdirnames(-1)
	if err := errors.Join(err, f.Close(), ctx.Err()); err != nil {
		return err
	}
	for _, name := range names {
		switch {
		case depth > 0 && databaseDir.MatchString(name):
			err = listDatabaseDir(ctx, dataDir, path+"/"+name, depth-1, sizes)
		case depth == 0 && (relationFile.MatchString(name) || slices.Contains(markerFiles, name)):
			sizes[path+"/"+name], err = fileSize(dir, name)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func fileSize(dir *fstree.Dir, name string) (int64, error) {
	info, err := dir.Lstat(name)
	if err != nil || info.Mode&fs.ModeSymlink == 0 {
		return info.Size, err
	}
	target, err := os.Stat(dir.Join(name))
	if err != nil {
		return 0, err
	}
	return target.Size(), nil
}

// Inventory implements driver.Auditor.
func (d *Driver) Inventory(ctx context.Context, p driver.Partition) ([]byte, error) {
	var st state
	if _, err := dbhost.LoadState(p.Directory, &st); err != nil {
		return nil, err
	}
	if st.Phase != proven {
		return nil, fmt.Errorf("%s holds no proven standby", p.Directory)
	}
	var inv inventory
	var listErr error
	var listing sync.WaitGroup // clients are waiting, so the query runs during the listing
	listing.Go(func() { inv.sizes, listErr = databaseFiles(ctx, p.Directory) })
	err := d.askStandby(ctx, p, &inv)
	listing.Wait()
	return inv.encode(), errors.Join(err, listErr)
}

// Audit implements driver.Auditor. Files that only the standby had, or that were longer there, lose nothing.
func (d *Driver) Audit(ctx context.Context, p driver.Partition, encoded []byte) ([]driver.Difference, error) {
	standby, err := decodeInventory(encoded)
	if err != nil {
		return nil, err
	}
	sizes, err := databaseFiles(ctx, p.Directory)
	if err != nil {
		return nil, err
	}
	differences, err := auditPosition(p.Directory, standby.replayed)
	if err != nil {
		return nil, err
	}
	// A missing database is reported once, not for each of its files.
	arrived, reported := map[string]bool{}, map[string]bool{}
	for path := range standby.sizes {
		arrived[filepath.Dir(path)] = true
	}
	for _, path := range slices.Sorted(maps.Keys(sizes)) {
		dir, size := filepath.Dir(path), sizes[path]
		theirs, exists := standby.sizes[path]
		if exists && theirs >= size || reported[dir] {
			continue
		}
		lost, unlogged := true, isUnlogged(filepath.Join(p.Directory, path))
		if unlogged {
			lost = size > 0 // its pages have no LSN, by which hasData would recognize those of a sequence
		} else if relationFile.MatchString(filepath.Base(path)) {
			if lost, err = hasData(ctx, filepath.Join(p.Directory, path), theirs, size, standby.blockSize); err != nil {
				return nil, err
			}
		}
		difference := driver.Difference{Item: path, Detail: "missing on the destination"}
		switch {
		case !lost:
			continue
		case !arrived[dir] && !unlogged: // Waives judges single files
			reported[dir] = true
			difference = driver.Difference{Item: dir, Detail: "the whole database is missing on the destination"}
		case exists:
			difference.Detail = fmt.Sprintf("has %d bytes, but %d on the destination", size, theirs)
		}
		differences = append(differences, difference)
	}
	return differences, nil
}

// Waives excuses the files of unlogged relations if the topic lets them arrive empty. It does not use the rule of
// SetUnloggedRule, which has decided the move.
func (*Driver) Waives(topic cluster.Topic, p driver.Partition, d driver.Difference) bool {
	return topic.EmptyUnlogged && isUnlogged(filepath.Join(p.Directory, d.Item))
}

// isUnlogged reports whether a relation file, or a further segment of one, has an init fork.
func isUnlogged(path string) bool {
	return dbhost.Exists(strings.TrimSuffix(path, filepath.Ext(path)) + "_init")
}

// hasData reports whether a page in the range [from, to) of a relation file holds something that a standby must have.
func hasData(ctx context.Context, path string, from, to, blockSize int64) (bool, error) {
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return false, err
	}
	defer f.Close()
	var header pageHeader
	for at := from / blockSize * blockSize; at+pageHeaderSize <= to; at += blockSize {
		_, err := f.ReadAt(header[:], at)
		if err := errors.Join(err, ctx.Err()); err != nil {
			return false, err
		}
		if header.hasData(blockSize) {
			return true, nil
		}
	}
	return false, nil
}

const pageHeaderSize = 24

// pageHeader is PostgreSQL's PageHeaderData, in the host's byte order.
type pageHeader [pageHeaderSize]byte

// hasData is false for two kinds of pages that PostgreSQL never sends to a standby: pages preallocated when a relation
// was extended, and pages of an index build that was interrupted before writing WAL.
func (h pageHeader) hasData(blockSize int64) bool {
	const gistBuildLSN = 1
	order := binary.NativeEndian
	if lsnHigh, lsnLow := order.Uint32(h[0:]), order.Uint32(h[4:]); lsnHigh > 0 || lsnLow > gistBuildLSN {
		return true
	}
	// A table that was loaded with wal_level=minimal has rows in pages without an LSN. Only indexes have special space.
	lower, special := order.Uint16(h[12:]), order.Uint16(h[16:])
	return lower > pageHeaderSize && int64(special) == blockSize
}
