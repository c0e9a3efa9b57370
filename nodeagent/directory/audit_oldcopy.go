package directory

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/host/atomicfile"
	"github.com/naradctl/naradctl-plane/internal/host/fstree"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// The fence only renames a directory, so a process that holds it open or mounted can still write to an old copy.

// auditedName holds a move's ID, and the newest change time, in Unix nanoseconds, that the copy's files had when the
// audit of that move began. That needs no clock but the file system's own.
const auditedName = "audited"

// markAudit records the state of the frozen files in dir. A failed write is only logged, because deleting the copy is
// how a full disk is freed.
func (a *auditor) markAudit(p cluster.PartitionID, id store.Identity, move cluster.MoveID, dir string) error {
	var newest int64
	err := walk(dir, driver.Files{}, func(_ string, info fstree.Info) error {
		newest = max(newest, stampOf(info).changed)
		return nil
	})
	if err != nil && !isPermanent(err) { // the audit itself reports what cannot be read
		return err
	}
	defer a.locked(p).opMu.Unlock()
	r, own, err := a.locate(p, id)
	if err != nil {
		return err
	}
	mark := fmt.Appendln(nil, uint64(move), newest)
	if err := atomicfile.ReplaceState(filepath.Join(own, auditedName), mark); err != nil {
		a.log.Warn("cannot record the state of an audited copy", zap.String("partition", r.Name), zap.Error(err))
	}
	return nil
}

// ChangedSinceAudit implements extension.DirectoryStore. It returns a file of an old copy that was written after the
// audit began, or "". Changes of ownership or mode and new empty directories add no data, and are ignored.
func (s *Store) ChangedSinceAudit(
	p cluster.PartitionID, id store.Identity, move cluster.MoveID,
) (changed string, _ error) {
	r, own, err := s.locate(p, id)
	if err != nil {
		return "", err
	}
	text, err := os.ReadFile(filepath.Join(own, auditedName))
	if errors.Is(err, fs.ErrNotExist) {
		return "", nil
	}
	if err != nil {
		return "", err
	}
	var marked cluster.MoveID
	var audited int64
	if _, err := fmt.Sscan(string(text), &marked, &audited); err != nil || marked != move {
		return "", err
	}
	dir := r.files(own).away
	if checkNoMounts(dir) != nil {
		return "", nil // the deletion reports the mount, and its next attempt asks again
	}
	modified := map[string]bool{}
	err = walk(dir, driver.Files{}, func(path string, info fstree.Info) error {
		switch st := stampOf(info); {
		case st.changed <= audited:
		case info.Mode.IsDir():
			modified[path] = st.modified > audited
		case st.modified > audited, modified[filepath.Dir(path)]: // a file that is moved in keeps its time
			changed = path
			return fs.SkipAll
		}
		return nil
	})
	if changed != "" || fstree.Vanished(err) || isPermanent(err) {
		err = nil
	}
	return changed, err
}
