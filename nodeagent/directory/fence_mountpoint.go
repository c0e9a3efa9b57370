package directory

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/destroy"
	"github.com/naradctl/naradctl-plane/internal/host/mounts"
)

// A mount point cannot be renamed, so it is fenced from the inside:
//
//   - Its entries move into a subdirectory, which also preserves the mount point's owner, mode and attributes.
//   - The mount point becomes accessible to root only.
//   - Each entry is replaced by a symlink that leads through a plain file. Opening or creating it fails with ENOTDIR,
//     even for root, so a service does not mistake the directory for a new, empty one.
//
// Both directions can be repeated or reversed after a crash at any step.

const (
	// mountAwayName is the subdirectory. Temporary names have it as their prefix.
	mountAwayName = ".naradctl-plane.away"
	// mountNoticeName is the file that explains the fence to operators.
	mountNoticeName = "FENCED-BY-NARADCTL-PLANE.txt"
	// placeholder is the target of the symlinks.
	placeholder = mountNoticeName + "/fenced"
	// newSuffix marks the subdirectory while it is being created.
	newSuffix    = ".new"
	lostAndFound = "lost+found"
)

// adoptedFiles returns the unfenced and fenced paths of an adopted directory.
func adoptedFiles(dir, suffix string) files {
	inside := fencedInside(dir, suffix)
	if fenced, _ := inside.mountAwayExists(); fenced || mounts.IsMountPoint(dir) {
		return inside
	}
	return fencedBeside(dir, suffix)
}

func fencedInside(dir, suffix string) files {
	return files{dir, filepath.Join(dir, mountAwayName+suffix)}
}

func fencedBeside(dir, suffix string) files { return files{dir, dir + "." + awayName + suffix} }

// isServiceVolume reports whether dir is a mount point that belongs to a service's account, such as /pgdata.
func isServiceVolume(dir string) bool {
	var st unix.Stat_t
	return mounts.IsMountPoint(dir) && unix.Stat(dir, &st) == nil && st.Uid != 0
}

func checkMountFence(dir string) error {
	if os.Geteuid() != 0 {
		return blocked("%s is a mount point, which only root can fence: run the agent as root", dir)
	}
	if err := unix.Access(dir, unix.W_OK); err != nil {
		return blocked("the agent cannot write to the mount point %s (%v): add ReadWritePaths=%[1]s to its unit",
			dir, err)
	}
	return nil
}

// allowTraversal lets a service reach a quarantined copy inside a fenced mount point, after an operator adopted it.
func allowTraversal(adopted string) error {
	if !strings.HasPrefix(filepath.Base(adopted), mountAwayName) {
		return nil
	}
	return os.Chmod(filepath.Dir(adopted), dirMode)
}

// forListing returns the partition to pass to Driver.Files. A driver may derive its patterns from the directory, and
// must not mistake the placeholders in a fenced mount point for the service's own symlinks.
func (ps *partitionState) forListing(r record) driver.Partition {
	p := ps.partition(r)
	if at := ps.files(r); at.mounted() {
		p.Directory = at.current()
	}
	return p
}

// inPlace reports whether the directory is not fenced.
func (f files) inPlace() bool {
	if f.mounted() {
		_, err := os.Lstat(f.notice())
		return err != nil
	}
	info, err := os.Stat(f.data)
	return err == nil && info.IsDir()
}

// mounted reports whether the directory is fenced from the inside.
func (f files) mounted() bool { return filepath.Dir(f.away) == f.data }

// notice is the file that explains the fence.
func (f files) notice() string {
	if f.mounted() {
		return filepath.Join(f.data, mountNoticeName)
	}
	return f.data
}

func (f files) fenceMount(why string) error {
	if err := f.makeMountAway(); err != nil {
		return err
	}
	if err := errors.Join(os.Chown(f.data, os.Geteuid(), -1), os.Chmod(f.data, 0o700), syncDir(f.data)); err != nil {
		return err
	}
	// The service's account may have left a symlink under this name.
	if err := destroy.RemoveAll(f.notice(), fenceFile); err != nil {
		return err
	}
	if err := f.explainFence(why); err != nil {
		return err
	}
	if err := moveEntries(f.data, f.away); err != nil {
		return err
	}
	entries, err := os.ReadDir(f.away)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if err := addPlaceholder(filepath.Join(f.data, e.Name())); err != nil {
			return err
		}
	}
	return syncDir(f.data)
}

func addPlaceholder(path string) error {
	if err := os.Symlink(placeholder, path); !errors.Is(err, fs.ErrExist) {
		return err
	}
	return nil
}

func removePlaceholders(dir string) error {
	entries, err := os.ReadDir(dir)
	for _, e := range entries {
		if path := filepath.Join(dir, e.Name()); isPlaceholder(path) {
			err = errors.Join(err, destroy.Remove(path, fenceFile))
		}
	}
	return err
}

// mountAwayExists reports whether a mount point has the subdirectory for its fenced files. It never follows a symlink,
// because the service's account can create one in its own directory.
func (f files) mountAwayExists() (bool, error) {
	info, err := os.Lstat(f.away)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return false, nil
	case err == nil && !info.IsDir():
		return false, blocked("%s is not a directory: remove it", f.away)
	}
	return err == nil, err
}

// makeMountAway creates the subdirectory atomically with the mount point's metadata, unless it exists.
func (f files) makeMountAway() error {
	if exists, err := f.mountAwayExists(); exists || err != nil {
		return err
	}
	tmp := f.away + newSuffix
	if err := errors.Join(destroy.RemoveAll(tmp, fenceFile), os.Mkdir(tmp, 0o700)); err != nil {
		return err
	}
	_ = unix.Removexattr(tmp, "system.posix_acl_access") // it exists only if it was inherited from a default ACL
	if err := errors.Join(copyXattrs(f.data, tmp), copyOwnerAndMode(f.data, tmp)); err != nil {
		return err
	}
	return rename(tmp, f.away)
}

func (f files) unfenceMount() error {
	if exists, err := f.mountAwayExists(); !exists {
		return errors.Join(err, destroy.RemoveAll(f.away+newSuffix, fenceFile))
	}
	if err := moveEntries(f.away, f.data); err != nil {
		return err
	}
	// An earlier copy at this path may have had other entries.
	if err := errors.Join(removePlaceholders(f.data), f.mergeLostAndFound()); err != nil {
		return err
	}
	if err := errors.Join(destroy.RemoveAll(f.notice(), fenceFile), copyOwnerAndMode(f.away, f.data)); err != nil {
		return err
	}
	return errors.Join(destroy.Remove(f.away, fenceFile), syncDir(f.data))
}

// mergeLostAndFound moves an arrived copy's lost+found to the mount point. If the mount point has its own, the copy's
// lost+found is removed if it is empty, and blocks the move otherwise.
func (f files) mergeLostAndFound() error {
	arrived, own := filepath.Join(f.away, lostAndFound), filepath.Join(f.data, lostAndFound)
	switch {
	case !exists(arrived):
		return nil
	case !exists(own):
		return os.Rename(arrived, own)
	case !removeEmptyDir(arrived):
		return blocked("the copy has files in %s, and so cannot be put in %s: remove them on the source", lostAndFound,
			f.data)
	}
	return nil
}

// isFenceEntry reports whether an entry of a mount point is not part of the data in it.
func isFenceEntry(dir, name string) bool {
	return name == lostAndFound || name == mountNoticeName || strings.HasPrefix(name, mountAwayName) ||
		isPlaceholder(filepath.Join(dir, name))
}

// moveEntries moves the store's entries to another directory and syncs both. It overwrites only placeholders.
func moveEntries(from, to string) error {
	entries, err := os.ReadDir(from)
	if err != nil {
		return err
	}
	for _, e := range entries {
		name := e.Name()
		source, target := filepath.Join(from, name), filepath.Join(to, name)
		if isFenceEntry(from, name) {
			continue
		}
		if isPlaceholder(target) {
			if err := destroy.Remove(target, fenceFile); err != nil {
				return err
			}
		}
		if _, err := os.Lstat(target); err == nil {
			return blocked("both %s and %s exist: remove the one outside %s", source, target, mountAwayName)
		}
		if err := os.Rename(source, target); err != nil {
			return err
		}
	}
	return errors.Join(syncDir(to), syncDir(from))
}

func isPlaceholder(path string) bool {
	target, err := os.Readlink(path)
	return err == nil && target == placeholder
}

func copyOwnerAndMode(from, to string) error {
	info, err := os.Lstat(from)
	if err != nil {
		return err
	}
	st, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return fmt.Errorf("%s has no owner", from)
	}
	return errors.Join(os.Chown(to, int(st.Uid), int(st.Gid)), os.Chmod(to, info.Mode()), syncDir(to))
}

// copyXattrs copies extended attributes, including ACLs.
func copyXattrs(from, to string) error {
	buf := make([]byte, 64<<10) // the kernel's limit for the list and for each value
	n, err := unix.Listxattr(from, buf)
	if errors.Is(err, errors.ErrUnsupported) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("list the attributes of %s: %w", from, err)
	}
	for _, name := range strings.FieldsFunc(string(buf[:n]), func(r rune) bool { return r == 0 }) {
		n, err := unix.Getxattr(from, name, buf)
		if err == nil {
			err = unix.Setxattr(to, name, buf[:n], 0)
		}
		if err != nil {
			return fmt.Errorf("copy attribute %s of %s: %w", name, from, err)
		}
	}
	return nil
}
