package directory

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"go.uber.org/zap"
	"golang.org/x/sys/unix"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/destroy"
	"github.com/naradctl/naradctl-plane/internal/host/atomicfile"
	"github.com/naradctl/naradctl-plane/internal/host/diskspace"
	"github.com/naradctl/naradctl-plane/internal/host/fstree"
	"github.com/naradctl/naradctl-plane/internal/host/mounts"
	"github.com/naradctl/naradctl-plane/internal/host/subprocess"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// A foreign file lies in a database's directory, but is not the server's, and no move has copied it. Invariant I9: the
// new owner's copy is no evidence for deleting such a file, so the file is moved out before the old copy is deleted.
//
// The files are found from the copy alone, so this also covers the old copies of earlier releases. Each file is renamed
// atomically, and a deletion that a crash has interrupted starts with the remaining ones.

const (
	// foreignName is the store's directory that holds foreign files, or references to the directories that do.
	foreignName = "foreign"
	// formerName holds references to the paths at which the store has left a fence or a released service.
	formerName = "former"
	// referenceSuffix ends the name of a file that contains a path.
	referenceSuffix = ".path"
	// maxNamedFiles bounds the foreign files that a dry run names.
	maxNamedFiles = 10
)

// foreignFiles lists paths that are relative to a copy's directory.
type foreignFiles struct {
	files []string
	// roots cover files with as few entries as possible. A directory without any of the server's entries moves as a
	// whole, which preserves its links and permissions.
	roots []string
}

// findForeign returns the regular files with contents below dir that satisfy isForeign.
func findForeign(dir string, isForeign func(path string) bool) (found foreignFiles, _ error) {
	needed := map[string]bool{".": true}
	err := filepath.WalkDir(dir, func(full string, entry fs.DirEntry, err error) error {
		path := strings.TrimPrefix(full, dir+"/")
		switch {
		case fstree.Vanished(err), path == lostAndFound && errors.Is(err, fs.ErrPermission):
			return nil
		case err != nil || full == dir:
			return err
		case omitted(driver.Files{})(path, entry.IsDir()):
			return fs.SkipDir
		case !isForeign(path):
			if !entry.IsDir() {
				path = filepath.Dir(path)
			}
			for ; !needed[path]; path = filepath.Dir(path) {
				needed[path] = true
			}
		case entry.Type().IsRegular():
			if info, err := entry.Info(); !fstree.Vanished(err) && (err != nil || info.Size() > 0) {
				found.files = append(found.files, path)
			}
		}
		return nil
	})
	for _, path := range found.files {
		for !needed[filepath.Dir(path)] {
			path = filepath.Dir(path)
		}
		found.roots = append(found.roots, path)
	}
	found.roots = slices.Compact(found.roots)
	return found, err
}

// foreignIn returns the foreign files of the copy in dir. copied means that a file move reads or has read the copy.
// arriving means that the copy has never been served.
func (s *Store) foreignIn(p driver.Partition, dir string, copied, arriving bool) (foreignFiles, error) {
	tenancy := s.opts.extras().Tenancy
	if tenancy == nil {
		return foreignFiles{}, nil
	}
	rules := tenancy.FileRules(p, dir)
	if arriving && !rules.Standby {
		return foreignFiles{}, nil // its source has all of its files
	}
	return findForeign(dir, func(path string) bool { return rules.Foreign(path) && (!copied || rules.Omitted(path)) })
}

// noteForeign adds the files that a plan would leave behind to its notes.
func (s *Store) noteForeign(ps *partitionState, r record, plan *store.Plan) {
	dir := ps.files(r).current()
	found, err := s.foreignIn(ps.partition(r), dir, !plan.Warm, false)
	var names []string
	for _, path := range found.files[:min(len(found.files), maxNamedFiles)] {
		names = append(names, fmt.Sprintf("%q", path))
	}
	if more := len(found.files) - len(names); more > 0 {
		names = append(names, fmt.Sprintf("and %d more", more))
	}
	if err != nil {
		plan.Notes = append(slices.Clip(plan.Notes), "the files that do not move cannot be listed: "+validText(err))
	} else if len(names) > 0 {
		plan.Notes = append(slices.Clip(plan.Notes), fmt.Sprintf("these files in %s are not the server's and do not "+
			"move; they are set aside on the old host when its copy is deleted: %s", dir, strings.Join(names, ", ")))
	}
}

// setAside durably moves the foreign files out of a closed copy. The caller holds ps.opMu.
func (s *Store) setAside(ps *partitionState, where copyLocation, r record) error {
	at := r.files(s.root.dir(ps.p, where))
	dir := at.away
	if r.Adopted == "" {
		dir = at.current() // a standby may not be fenced
	} else if s.adoptedAgain(r, at) || at.inPlace() && !r.Shared {
		return nil // see removeAdopted
	}
	found, err := s.foreignIn(ps.partition(r), dir, r.leftByFileMove(), where.place == store.Staged || r.Pending != nil)
	if err != nil || len(found.roots) == 0 {
		return err
	}
	if mounted, err := mounts.Below(dir); err != nil {
		return err
	} else if len(mounted) > 0 {
		return &destroy.MountError{Path: filepath.Join(dir, mounted[0])}
	}
	if err := checkNotInUse(dir); err != nil {
		return err
	}
	to, err := s.makeForeignDir(ps.p, r)
	for i := 0; err == nil && i < len(found.roots); i++ {
		err = moveBelow(s.life, dir, to, found.roots[i])
	}
	if err != nil {
		return fmt.Errorf("set aside the files in %s that no move has copied, such as %q: %w", dir, found.files[0], err)
	}
	s.log.Info("set aside files that no move has copied", zap.String("partition", r.Name),
		zap.Int("files", len(found.files)), zap.String("directory", to))
	return nil
}

// makeForeignDir returns the directory for a copy's foreign files, which ForeignDirectories lists from then on. It is
// next to an adopted directory, so that a rename is enough. A mount point must become empty for a move back, so its
// foreign files go to the store's directory. The same applies if the disk is too full for a new directory.
func (s *Store) makeForeignDir(p cluster.PartitionID, r record) (string, error) {
	create := func(dir string) error {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return err
		}
		return syncDir(filepath.Dir(dir))
	}
	inMount := r.files("").mounted() || strings.HasPrefix(filepath.Base(r.Adopted), mountAwayName)
	if r.Adopted != "" && !inMount && !s.overlapsAgent(r.Adopted) {
		dir := fmt.Sprintf("%s.%s-%d", r.Adopted, foreignName, r.Identity)
		if !isSymlink(dir) && create(dir) == nil {
			return dir, s.root.addReference(foreignName, dir)
		}
	}
	dir := s.root.join(foreignName, fmt.Sprintf("%d-%d-%d", p.Topic, p.Index, r.Identity))
	return dir, s.root.withReserve(func() error { return cmp.Or(create(filepath.Dir(dir)), create(dir)) })
}

// addReference durably records a path in one of the store's directories. "setup --remove" reads these files too.
func (d rootDir) addReference(kind, path string) error {
	return d.withReserve(func() error {
		if err := cmp.Or(os.MkdirAll(d.join(kind), 0o700), syncDir(d.join())); err != nil {
			return err
		}
		name := fmt.Sprintf("%.8x%s", sha256.Sum256([]byte(path)), referenceSuffix)
		return atomicfile.ReplaceState(d.join(kind, name), []byte(path))
	})
}

// noteFormerPath records an adopted path before its copy's record is removed. It only logs a failure, because a full
// disk must not prevent a deletion.
func (s *Store) noteFormerPath(r record) {
	if r.Adopted == "" {
		return
	}
	if err := s.root.addReference(formerName, r.Adopted); err != nil {
		s.log.Warn("cannot record the former path of a partition", zap.String("partition", r.Name), zap.Error(err))
	}
}

// openParent opens the directory that holds a relative path below root. It follows no symbolic link, because the
// database's user can create one.
func openParent(root, path string, create bool) (*os.File, error) {
	const flags = unix.O_RDONLY | unix.O_DIRECTORY | unix.O_NOFOLLOW | unix.O_CLOEXEC
	dir, err := os.OpenFile(root, flags, 0)
	if err != nil {
		return nil, err
	}
	for name := range strings.SplitSeq(filepath.Dir(path), "/") {
		if create {
			if err = unix.Mkdirat(int(dir.Fd()), name, 0o700); err == nil || errors.Is(err, fs.ErrExist) {
				err = dir.Sync()
			}
		}
		fd, next := -1, filepath.Join(dir.Name(), name)
		if err == nil {
			fd, err = unix.Openat(int(dir.Fd()), name, flags, 0)
		}
		_ = dir.Close() // it was only read
		if err != nil {
			return nil, &fs.PathError{Op: "open", Path: next, Err: err}
		}
		dir = os.NewFile(uintptr(fd), next)
	}
	return dir, nil
}

// moveBelow durably moves an entry to the same relative path in another directory. If that path is taken, it appends a
// number.
func moveBelow(ctx context.Context, from, to, path string) error {
	source, err := openParent(from, path, false)
	if err != nil {
		return err
	}
	defer source.Close()
	target, err := openParent(to, path, true)
	if err != nil {
		return err
	}
	defer target.Close()
	name := filepath.Base(path)
	for n := 2; exists(filepath.Join(target.Name(), name)); n++ {
		name = fmt.Sprintf("%.60s.%d", filepath.Base(path), n)
	}
	err = unix.Renameat(int(source.Fd()), filepath.Base(path), int(target.Fd()), name)
	if errors.Is(err, unix.EXDEV) {
		err = moveAcross(ctx, filepath.Join(from, path), filepath.Join(target.Name(), name))
	}
	return cmp.Or(err, target.Sync(), source.Sync())
}

// moveAcross moves an entry to another file system. The original stays until its copy is complete and durable.
func moveAcross(ctx context.Context, from, to string) error {
	partial, unfinished := filepath.Join(filepath.Dir(to), ".naradctl-plane.partial"),
		destroy.Scratch("an unfinished copy of a file that still exists")
	if err := destroy.RemoveAll(partial, unfinished); err != nil {
		return err
	}
	var size cluster.Bytes
	err := filepath.Walk(from, func(_ string, info fs.FileInfo, err error) error {
		if err == nil {
			size += cluster.Bytes(info.Size())
		}
		return err
	})
	space, spaceErr := diskspace.Measure(filepath.Dir(to))
	if err = cmp.Or(err, spaceErr); err != nil {
		return err
	}
	if space.Free < size+diskspace.Reserve(space.Total) {
		return blocked("%s lacks the space for %q: free space there, or move that file elsewhere",
			filepath.Dir(to), from)
	}
	if output, err := subprocess.Command(ctx, "cp", "-a", from, partial).CombinedOutput(); err != nil {
		return errors.Join(fmt.Errorf("cp: %w: %.200q", err, output), destroy.RemoveAll(partial, unfinished))
	}
	err = filepath.WalkDir(partial, func(path string, entry fs.DirEntry, err error) error {
		if err != nil || !entry.IsDir() && !entry.Type().IsRegular() {
			return err
		}
		f, err := os.Open(path)
		if err != nil {
			return err
		}
		return errors.Join(f.Sync(), f.Close())
	})
	if err == nil {
		err = rename(partial, to)
	}
	if err != nil {
		return err
	}
	return destroy.RemoveAll(from, destroy.Redundant(to))
}

// ForeignDirectories implements extension.FormerHost.
func (s *Store) ForeignDirectories() (dirs []string) {
	entries, _ := os.ReadDir(s.root.join(foreignName)) // most stores have none
	for _, e := range entries {
		dir := s.root.join(foreignName, e.Name())
		if strings.HasSuffix(dir, referenceSuffix) {
			text, _ := os.ReadFile(dir) // an empty path has no entries
			dir = string(text)
		}
		if left, _ := os.ReadDir(dir); len(left) > 0 { // an operator may have removed it
			dirs = append(dirs, dir)
		}
	}
	slices.Sort(dirs)
	return dirs
}

// SetAsideForeign implements extension.FormerHost.
func (s *Store) SetAsideForeign() (remaining []string) {
	if s.opts.extras().Tenancy == nil {
		return nil
	}
	for _, ps := range s.allPartitions() {
		ps.opMu.Lock()
		retained := ps.retainedDirs()
		for where, c := range ps.snapshot() {
			dir := c.files(s.root.dir(ps.p, where)).away
			if !slices.Contains(retained, dir) {
				continue
			}
			// A drain must not wait for a copy to another disk, so the files of a mount point are named where they are.
			if c.Adopted != "" && c.files("").mounted() || s.setAside(ps, where, c.record) != nil {
				found, err := s.foreignIn(ps.partition(c.record), dir, c.leftByFileMove(), false)
				for _, path := range found.roots {
					remaining = append(remaining, filepath.Join(dir, path))
				}
				if err != nil {
					remaining = append(remaining, dir)
				}
			}
		}
		ps.opMu.Unlock()
	}
	return remaining
}

// leftByFileMove reports whether a closed copy was frozen for a file move. A warm move's copy keeps Replicating.
func (r record) leftByFileMove() bool { return r.Frozen && r.Replicating == 0 }
