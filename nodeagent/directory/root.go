package directory

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/destroy"
	"github.com/naradctl/naradctl-plane/internal/host/atomicfile"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// rootDir is the absolute path of a store's directory. Its methods know the layout, and maintain the store's own files
// there: the trash, the reserve and the reservations. They never call the driver.
type rootDir string

func (d rootDir) join(names ...string) string {
	return filepath.Join(append([]string{string(d)}, names...)...)
}

// dir is the directory of a copy.
func (d rootDir) dir(p cluster.PartitionID, where copyLocation) string {
	name := fmt.Sprintf("%d-%d", p.Topic, p.Index)
	if where != activeLocation {
		name += fmt.Sprintf("-%d", where.id)
	}
	return d.join(where.place.String(), name)
}

func (d rootDir) activeDir(p cluster.PartitionID) string { return d.dir(p, activeLocation) }

// HoldsData reports whether dir is the directory of a store that may have copies, released services or files that were
// set aside. The store need not be open.
func HoldsData(dir string) bool {
	if _, err := os.Stat(filepath.Join(dir, "starts")); err != nil {
		return false
	}
	places := []string{store.Active.String(), store.Staged.String(), store.Quarantined.String(), foreignName}
	return slices.ContainsFunc(places, func(place string) bool {
		entries, err := os.ReadDir(filepath.Join(dir, place))
		return len(entries) > 0 || err != nil && !errors.Is(err, fs.ErrNotExist)
	})
}

// Services can fill the store's disk to the last block, but the move that frees it must first record a freeze there.
// So the store keeps a small file, and deletes it when a record does not fit.
const (
	reserveName  = "reserve"
	reserveBytes = 64 << 10
)

func isDiskFull(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

func (d rootDir) spaceReservePath() string { return d.join(reserveName) }

// keepReserve creates the reserve if it is missing. That fails while the disk is full, and is retried periodically.
func (d rootDir) keepReserve() {
	if _, err := os.Lstat(d.spaceReservePath()); err != nil {
		_ = atomicfile.ReplaceState(d.spaceReservePath(), make([]byte, reserveBytes))
	}
}

// writeRecord writes r in dir, using the reserve if necessary.
func (d rootDir) writeRecord(r record, dir string) error {
	return d.withReserve(func() error { return r.write(dir) })
}

// withReserve calls write, and repeats that without the reserve if the disk is full.
func (d rootDir) withReserve(write func() error) error {
	err := write()
	if isDiskFull(err) && destroy.Remove(d.spaceReservePath(), reserveFile) == nil {
		return write()
	}
	return err
}

// Started increments the durable start counter in dir and returns its new value.
func Started(dir string) (uint64, error) {
	if err := makeDir(dir); err != nil {
		return 0, err
	}
	path := filepath.Join(dir, "starts")
	text, err := os.ReadFile(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return 0, err
	}
	n := uint64(0)
	if err == nil {
		if n, err = strconv.ParseUint(string(text), 10, 31); err != nil {
			return 0, fmt.Errorf("%s: %w", path, err)
		}
	}
	next := []byte(strconv.FormatUint(n+1, 10))
	return n + 1, rootDir(dir).withReserve(func() error { return atomicfile.ReplaceState(path, next) })
}
