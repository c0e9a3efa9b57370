package directory

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/destroy"
)

// The old copy of an adopted directory stays for a day after its move, and the directory's path belongs to the operator
// again. Closing the copy a second time would fence whatever is at that path by then, such as a new database, and the
// copy's deletion would erase it. A marker next to the record therefore says that the copy has left the path.
const vacatedName = "vacated"

func (ps *partitionState) vacatedPath() string { return filepath.Join(ps.activeDir(), vacatedName) }

// vacatesPath reports whether closing the copy returns its path to the operator.
func (r record) vacatesPath() bool { return r.Adopted != "" && (r.Frozen || r.YieldedTo != "") }

// vacated reports whether the active copy is an adopted directory that has been closed and fenced for another owner.
func (ps *partitionState) vacated(r record) bool {
	if !r.vacatesPath() {
		return false
	}
	_, err := os.Lstat(ps.vacatedPath())
	return err == nil
}

// markVacated durably records that a closed copy has returned its adopted path to the operator. It only logs a failure,
// because a full disk must not prevent the deletion of the copy.
func (lc *lifecycle) markVacated(ps *partitionState, r record) {
	if !r.vacatesPath() {
		return
	}
	f, err := destroy.Create(ps.vacatedPath(), 0o600, ownMetadata)
	if err == nil {
		err = errors.Join(f.Close(), syncDir(ps.activeDir()))
	}
	if err != nil {
		lc.log.Warn("cannot record that the directory is fenced", zap.String("partition", r.Name), zap.Error(err))
	}
}

// clearVacated durably removes the marker that markVacated wrote. Invariant I1: the marker must be gone before the
// service starts again.
func (lc *lifecycle) clearVacated(ps *partitionState, r record) error {
	if r.Adopted == "" {
		return nil
	}
	err := destroy.Remove(ps.vacatedPath(), ownMetadata)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return errors.Join(err, syncDir(ps.activeDir()))
}
