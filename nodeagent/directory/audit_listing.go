package directory

import (
	"bufio"
	"cmp"
	"context"
	"encoding/gob"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/destroy"
	"github.com/naradctl/naradctl-plane/internal/host/atomicfile"
	"github.com/naradctl/naradctl-plane/internal/host/fstree"
	"github.com/naradctl/naradctl-plane/internal/host/treeaudit"
)

// The destination of a file move reads the installed tree for the audit just before Driver.Check, which may change it
// by crash recovery. Most of that is done before the freeze. From the end of the check to the service's first start,
// nothing may change, which the walk for the baseline verifies.

const (
	// auditListingName holds an auditListing, in gob.
	auditListingName = "reading"
	// checkedName holds a checkedMark, in JSON, from the check until the baseline is taken.
	checkedName = "checked"
	// changedName holds the paths that changed between the check and the baseline, in JSON. It normally does not exist.
	changedName = "changed"
	// rereadBudget is how many bytes of changed files are read again in full. For further files, see
	// treeaudit.Tree.Digest.
	rereadBudget = 16 << 20
)

// auditListing is the destination's listing of an installed copy's entries and digests, which the audit compares.
type auditListing struct {
	Entries []*treeaudit.Entry
	// Mounted means that the root is a mount point, which the move did not create.
	Mounted bool
}

// isOtherCopy reports whether a path is a copy that is fenced inside a mount point.
func isOtherCopy(path string) bool {
	return strings.HasPrefix(path, mountAwayName) && !strings.Contains(path, "/")
}

// readFiles updates st.read from the tree in dir.
func (st *staging) readFiles(ctx context.Context, dir string) error {
	t, err := treeaudit.Open(dir)
	if err != nil {
		return err
	}
	defer t.Close()
	t.Hurry = st.readBack.hurried.Load()
	entries, err := t.List(ctx, isOtherCopy, st.read)
	if err != nil {
		return err
	}
	st.read = entries
	budget := int64(rereadBudget)
	return t.Digest(ctx, entries, func(e *treeaudit.Entry) []uint64 {
		f := st.file(encodeName(e.Path))
		if f == nil || e.Size <= budget {
			budget -= e.Size
			return nil
		}
		return f.blocks()
	})
}

// readInstalled reads the exposed copy, and starts to store the listing. wait blocks until it is stored.
//
// Invariant I5: a file that has changed since its verification fails the attempt. The next attempt repairs the file.
func (st *staging) readInstalled(ctx context.Context, at files) (wait func() error, _ error) {
	if st.recorded {
		return func() error { return nil }, nil // the check may have changed the files since
	}
	if err := st.readFiles(ctx, at.data); err != nil {
		return nil, fmt.Errorf("read the installed files: %w", err)
	}
	for _, e := range st.read {
		if e.HasContent() {
			if f := st.file(encodeName(e.Path)); f != nil && (f.size != e.Size || !f.hasDigests(e.Blocks)) {
				return nil, corrupt(f.name, "it has changed since it was verified")
			}
		}
	}
	done := make(chan error, 1)
	go func() { done <- auditListing{st.read, at.mounted()}.write(st.ps.activeDir()) }()
	return func() error {
		err := <-done
		st.recorded = err == nil
		return err
	}, nil
}

func (r auditListing) write(dir string) error {
	// Remove what an earlier attempt has left.
	for _, name := range []string{checkedName, reportName} {
		if err := destroy.RemoveAll(filepath.Join(dir, name), ownMetadata); err != nil {
			return err
		}
	}
	f, err := destroy.Create(filepath.Join(dir, auditListingName), 0o600, ownMetadata)
	if err != nil {
		return err
	}
	type reading auditListing // gob stores the type's name
	return errors.Join(gob.NewEncoder(f).Encode(reading(r)), f.Sync(), f.Close(), syncDir(dir))
}

func loadAuditListing(dir string) (r auditListing, _ error) {
	f, err := os.Open(filepath.Join(dir, auditListingName))
	if err != nil {
		return r, err
	}
	defer f.Close()
	err = gob.NewDecoder(bufio.NewReader(f)).Decode(&r)
	return r, err
}

// checkedMark describes a copy at the end of its check.
type checkedMark struct {
	// Time is read from the clock of the copy's file system, in Unix nanoseconds.
	Time     int64
	Position uint64
	// Access is the treeaudit.Access of the root, whose change time the fence alters.
	Access string
}

// fenceChecked fences a copy after the driver's check, and writes a checkedMark to dir, from which later changes are
// detected. Like the baseline, the mark is not fsynced.
func fenceChecked(dir string, at files, position uint64) error {
	mark := checkedMark{treeaudit.Now(filepath.Dir(at.away)), position, treeaudit.Access(at.data)}
	if err := at.fence(fmt.Sprintf(whyPending, at.away)); err != nil {
		return err
	}
	if mark.Time == 0 { // the fence's notice shows the clock a little later
		parent, err := fstree.Open(filepath.Dir(at.away))
		if err != nil {
			return err
		}
		defer parent.Close()
		notice, err := parent.Lstat(filepath.Base(at.notice()))
		if err != nil {
			return err
		}
		mark.Time = stampOf(notice).changed
	}
	f, err := destroy.Create(filepath.Join(dir, checkedName), 0o600, ownMetadata)
	if err != nil {
		return err
	}
	return errors.Join(json.NewEncoder(f).Encode(mark), f.Close())
}

// accessChanged reports whether a directory differs from an earlier treeaudit.Access, unless that is unknown.
func accessChanged(dir, before string) bool { return before != "" && treeaudit.Access(dir) != before }

// predates reports whether an entry has changed since the mark. Fencing renames the root, or the entries of a mount
// point. A rename updates the change time, so predates compares the modification time of a renamed entry instead.
func (m checkedMark) predates(at files, path string, info fstree.Info) bool {
	s, mounted := stampOf(info), at.mounted()
	switch {
	case path == ".":
		return accessChanged(at.current(), m.Access) || !mounted && s.modified > m.Time && s.changed >= s.modified
	case mounted && strings.HasPrefix(path, lostAndFound):
		return false
	case mounted && (!strings.Contains(path, "/") || info.HardLinked):
		return s.modified > m.Time && s.changed >= s.modified
	}
	return s.changed > m.Time
}

// awaitsBaseline reports whether a file move has installed the active copy, and no start has been tried since.
func (ps *partitionState) awaitsBaseline() bool {
	return exists(filepath.Join(ps.activeDir(), checkedName))
}

// beforeFirstStart takes the baseline of a copy that awaits it, and records what has changed since the check. If the
// service is already running, it is too late for both.
func (a *auditor) beforeFirstStart(ps *partitionState, r record, running bool) error {
	dir := ps.activeDir()
	text, err := os.ReadFile(filepath.Join(dir, checkedName))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	var mark checkedMark
	var changed []fstree.Name
	at := ps.files(r)
	if json.Unmarshal(text, &mark) == nil && !running {
		r.Position = mark.Position
		a.recordBaseline(ps, r, func(path string, info fstree.Info) {
			if len(changed) < maxMismatches && mark.predates(at, path, info) {
				changed = append(changed, fstree.Name(path))
			}
		})
	}
	if len(changed) > 0 {
		a.log.Warn("files changed between the check of a copy and its start", zap.String("partition", r.Name))
		text, err := json.Marshal(changed)
		if err = cmp.Or(err, atomicfile.ReplaceState(filepath.Join(dir, changedName), text)); err != nil {
			return err
		}
	}
	// The mark must not return after a power failure: the service's own writes would pass as the baseline.
	return errors.Join(destroy.Remove(filepath.Join(dir, checkedName), ownMetadata), syncDir(dir))
}
