package dbaudit

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/drivers/contract"
)

const (
	walName = "pg_wal"
	// packedWAL is the directory in which a file move carries a pg_wal that is outside the data directory.
	packedWAL = "naradctl-plane.wal"
)

// temporaryInPostgreSQL matches the files that "Backing Up the Data Directory" in PostgreSQL's manual lets a backup
// omit wherever they are, and the server's sockets with their lock files.
var temporaryInPostgreSQL = regexp.MustCompile(
	`(^|/)(postmaster\.(pid|opts)|pg_internal\.init(\.\d+)?|pgsql_tmp.*|\.s\.PGSQL\.\d+(\.lock)?)$`)

// PostgreSQL audits the file move of a data directory. The report is the position, such as "0/1A2B3C8", up to which the
// destination's server has replayed the WAL.
func PostgreSQL(ctx context.Context, files contract.FrozenFiles) ([]driver.Difference, error) {
	wal, linked := walDirectory(files)
	packed := linked && slices.Contains(files.Omitted, walName)
	found, err := auditOmitted(files, func(path string, _ fs.FileInfo) bool {
		return packed && path == walName || temporaryInPostgreSQL.MatchString(path)
	})
	if err != nil {
		return nil, err
	}
	control, err := readControl(files.Dir)
	if err != nil {
		return nil, err
	}
	log, err := openWAL(wal)
	if err != nil {
		return nil, err
	}
	defer log.close()
	last, end, err := log.lastRecord(ctx, control.checkpoint)
	if err != nil {
		return nil, err
	}
	if replayed, ok := parsePosition(files.Report); ok && replayed <= last {
		found = append(found, driver.Difference{Item: walName, Detail: fmt.Sprintf(
			"has a record at %s on the source, but the destination has replayed only up to %s", last, replayed)})
	}
	if !packed {
		return found, nil
	}
	missing, err := auditPacked(ctx, files.Dir, log, oldestNeeded(files.Dir, control.redo), end)
	return append(found, missing...), err
}

// walDirectory returns where the server stored its WAL, and whether pg_wal is a symbolic link.
func walDirectory(files contract.FrozenFiles) (dir string, linked bool) {
	dir = filepath.Join(files.Dir, walName)
	target, err := os.Readlink(dir)
	switch {
	case err != nil:
		return dir, false
	case filepath.IsAbs(target):
		return target, true
	case filepath.IsLocal(target):
		return filepath.Join(files.Dir, target), true
	}
	parent, err := filepath.EvalSymlinks(filepath.Dir(files.Home))
	if err != nil {
		parent = filepath.Dir(files.Home)
	}
	return filepath.Join(parent, filepath.Base(files.Home), target), true
}

// control holds the positions of the latest checkpoint's record, and of the start of its recovery.
type control struct{ checkpoint, redo position }

func readControl(dir string) (control, error) {
	// These fields of ControlFileData have the same offsets in all supported versions.
	const checkpointAt, redoAt, length = 32, 40, 48
	b, err := readStart(filepath.Join(dir, "global", "pg_control"), length)
	if err == nil && len(b) < length {
		err = errors.New("global/pg_control is truncated")
	}
	if err != nil {
		return control{}, err
	}
	return control{positionAt(b, checkpointAt), positionAt(b, redoAt)}, nil
}

// oldestNeeded returns the oldest position that recovery or a persistent replication slot would read.
func oldestNeeded(dir string, redo position) position {
	// Offsets in ReplicationSlotOnDisk.
	const persistencyAt, restartAt, length = 84, 96, 104
	slots, _ := os.ReadDir(filepath.Join(dir, "pg_replslot")) // the audit of the tree reports what is unreadable
	for _, slot := range slots {
		b, _ := readStart(filepath.Join(dir, "pg_replslot", slot.Name(), "state"), length)
		if len(b) == length && binary.NativeEndian.Uint32(b[persistencyAt:]) == 0 && positionAt(b, restartAt) != 0 {
			redo = min(redo, positionAt(b, restartAt))
		}
	}
	return redo
}

// auditPacked compares the needed files of an external WAL directory with their copies in packedWAL. The tree audit
// then compares packedWAL with the destination. The needed files are the segments in [from, end), timeline histories,
// and unarchived files with their status files.
func auditPacked(ctx context.Context, dir string, log *wal, from, end position) (found []driver.Difference, _ error) {
	for _, name := range log.names {
		status := filepath.Join("archive_status", name+".ready")
		var needed []string
		if _, err := os.Lstat(filepath.Join(log.dir, status)); err == nil {
			needed = []string{name, status}
		} else if strings.HasSuffix(name, ".history") || log.overlaps(name, from, end) {
			needed = []string{name}
		}
		for _, path := range needed {
			same, err := sameContents(ctx, filepath.Join(log.dir, path), filepath.Join(dir, packedWAL, path))
			if err != nil {
				return nil, err
			}
			if !same {
				found = append(found, driver.Difference{
					Item: filepath.Join(walName, path), Detail: "is missing or differs on the destination",
				})
			}
		}
	}
	return found, nil
}

// sameContents reports whether a copy exists and equals its original.
func sameContents(ctx context.Context, original, copied string) (bool, error) {
	a, size, err := openRegular(original)
	if err != nil {
		return false, err
	}
	defer a.Close()
	b, copiedSize, err := openRegular(copied)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	defer b.Close()
	ours, theirs := make([]byte, min(size, 1<<20)), make([]byte, min(size, 1<<20))
	for left := size; left > 0 && size == copiedSize; left -= int64(len(ours)) {
		n := min(left, int64(len(ours)))
		_, errOurs := io.ReadFull(a, ours[:n])
		_, errTheirs := io.ReadFull(b, theirs[:n])
		if err := errors.Join(errOurs, errTheirs, ctx.Err()); err != nil || !bytes.Equal(ours[:n], theirs[:n]) {
			return false, err
		}
	}
	return size == copiedSize, nil
}
