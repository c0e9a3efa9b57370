// Package dbaudit interprets the files of PostgreSQL and Redis for the audit of a file move: which files a server does
// not need, and how much data the files hold.
//
// The rules come from the servers' documentation and file formats. The package shares no code with the drivers, which
// decide what a move omits and packs, because the audit could not detect a shared bug. The package changes no file and
// queries no server.
package dbaudit

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"syscall"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/drivers/contract"
)

// ownFile matches the product's log and the files that it has not finished writing.
var ownFile = regexp.MustCompile(`^(naradctl-plane\.log|temp-naradctl-plane\.rdb|\.tmp-slots(/.*)?|(.*/)?\.tmp-\d+)$`)

// auditOmitted returns the omitted files and links that have contents and are not dispensable.
func auditOmitted(files contract.FrozenFiles, dispensable func(string, fs.FileInfo) bool) ([]driver.Difference, error) {
	var found []driver.Difference
	visit := func(full string, info fs.FileInfo, err error) error {
		if err != nil {
			return err
		}
		path, err := filepath.Rel(files.Dir, full)
		hasContents := info.Mode().IsRegular() && info.Size() > 0 || info.Mode()&fs.ModeSymlink != 0
		if hasContents && !ownFile.MatchString(path) && !dispensable(path, info) {
			found = append(found, driver.Difference{
				Item: path, Detail: "was left out of the move, and is not known to be temporary",
			})
		}
		return err
	}
	for _, path := range files.Omitted {
		if err := filepath.Walk(filepath.Join(files.Dir, path), visit); err != nil {
			return nil, err
		}
	}
	return found, nil
}

// openRegular opens a file for reading. It does not block on a named pipe.
func openRegular(path string) (*os.File, int64, error) {
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil, 0, err
	}
	info, err := f.Stat()
	if err == nil && !info.Mode().IsRegular() {
		err = fmt.Errorf("%s is not a regular file", path)
	}
	if err != nil {
		_ = f.Close() // read-only
		return nil, 0, err
	}
	return f, info.Size(), nil
}

// readStart returns at most the first n bytes of a file.
func readStart(path string, n int64) ([]byte, error) {
	f, size, err := openRegular(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	b := make([]byte, min(n, size))
	_, err = f.ReadAt(b, 0)
	return b, err
}
