package directory

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/destroy"
	"github.com/naradctl/naradctl-plane/internal/host/mounts"
)

// The evidence on which the store deletes, truncates or overwrites files.
var (
	ownMetadata = destroy.Scratch("a file in which the store describes a copy")
	fenceFile   = destroy.Scratch("a notice, placeholder or empty directory of a fence")
	reserveFile = destroy.Scratch("the store's reserve of disk space")
	stagedData  = destroy.Scratch("a staged file, which is not part of a partition yet")
	deletedCopy = destroy.Decided("the caller of Delete has confirmed it")
	inTrash     = destroy.Decided("it is in the trash")
)

func (d rootDir) trashDir() string { return d.join("trash") }

// discard removes a directory atomically, by first renaming it into the trash.
func (d rootDir) discard(dir string, why destroy.Evidence) error {
	trash, err := os.MkdirTemp(d.trashDir(), "")
	if err != nil {
		return err
	}
	err = destroy.Trash(dir, filepath.Join(trash, "copy"), why)
	if err == nil {
		if err := syncDir(filepath.Dir(dir)); err != nil {
			return err
		}
	} else if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	return errors.Join(err, destroy.RemoveAll(trash, inTrash))
}

// emptyTrash finishes interrupted deletions. What it cannot delete must not keep the services from starting.
func (d rootDir) emptyTrash(log *zap.Logger) error {
	entries, err := os.ReadDir(d.trashDir())
	for _, e := range entries {
		if err := destroy.RemoveAll(filepath.Join(d.trashDir(), e.Name()), inTrash); err != nil {
			log.Warn("cannot empty the trash; the next start tries again", zap.Error(err))
		}
	}
	return err
}

// checkNoMounts blocks the move of a directory that contains a mount, even at an omitted path. The fence would take
// the mount away from its path, and the old copy could not be deleted.
func checkNoMounts(dir string) error {
	found, err := mounts.Below(dir)
	if err != nil || len(found) == 0 {
		return err
	}
	return blocked("%s", validText(errors.New(filepath.Join(dir, found[0])+
		" is a mount point: only the partition's own file system is moved; unmount it")))
}

// discardIncomplete removes an active directory without a record, which an interrupted Create leaves. A directory with
// files is refused, because the files belong to a released service, or to a copy whose record is lost.
func (d rootDir) discardIncomplete(dir string) error {
	at := filesIn(dir)
	for _, path := range []string{at.data, at.away} {
		info, err := os.Lstat(path)
		if errors.Is(err, fs.ErrNotExist) || err == nil && !info.IsDir() {
			continue
		}
		entries, err := os.ReadDir(path)
		if err != nil {
			return err
		}
		if len(entries) > 0 {
			return blocked("%s holds files that belong to no known copy: move them away", path)
		}
	}
	return d.discard(dir, destroy.Scratch("a partition directory without files"))
}
