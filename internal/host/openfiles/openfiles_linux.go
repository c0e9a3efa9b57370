// Package openfiles finds the processes that can modify a directory's files. A service may keep running after its stop
// command has returned, and a copy taken then would be inconsistent.
//
// The kernel grants a read lease only if no process, in any container, has the file open or mapped for writing. /proc
// then identifies the process. Where leases are unavailable (NFS, files of other users), only /proc is used, and a
// process that cannot be inspected is an error.
package openfiles

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/naradctl/naradctl-plane/internal/host/fstree"
)

// Use describes a file that a process can modify.
type Use struct {
	PID     int    // zero if the process is not visible
	Process string // the command name
	File    string // relative to the directory
	Mapped  bool   // memory-mapped, as opposed to open for writing
}

// String describes the use as a clause for error messages.
func (u Use) String() string {
	if u.PID == 0 {
		return "a process that can't be seen from here has " + u.File + " open for writing"
	}
	how := "open for writing"
	if u.Mapped {
		how = "mapped"
	}
	return fmt.Sprintf("%s (process %d) has %s %s", u.Process, u.PID, u.File, how)
}

// inode identifies a file regardless of the path that a process used, which may go through another mount, a container's
// root or a link.
type inode struct{ device, number uint64 }

// Writers returns the processes that have a file below dir open or mapped for writing. It ignores the files for which
// omit returns true; omit receives relative paths and may be nil. An error means that the answer is unknown.
func Writers(dir string, omit func(path string, isDir bool) bool) ([]Use, error) {
	return writers("/proc", dir, omit, leased)
}

// WritersAmong is Writers for the given regular files only.
func WritersAmong(dir string, paths []string) ([]Use, error) {
	d, err := fstree.Open(dir)
	if err != nil {
		return nil, err
	}
	defer d.Close()
	return identify("/proc", d, paths, leased)
}

// leaseFunc reports whether no process can write to a file. known is false where leases are unavailable.
type leaseFunc func(dir *fstree.Dir, path string) (free, known bool, err error)

func writers(proc, dir string, omit fstree.Omit, lease leaseFunc) ([]Use, error) {
	d, err := fstree.Open(dir)
	if fstree.Vanished(err) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	defer d.Close()
	isFree := func(d *fstree.Dir, path string, kind fs.FileMode) (free bool, err error) {
		if !kind.IsRegular() {
			return true, nil
		}
		free, _, err = lease(d, path)
		return free, err
	}
	var suspects []string
	err = fstree.Scan(dir, omit, isFree, func(path string, free bool) error {
		if !free {
			suspects = append(suspects, path)
		}
		return nil
	})
	if err != nil && !fstree.Vanished(err) {
		return nil, fmt.Errorf("list files of %s: %w", dir, err)
	}
	return identify(proc, d, suspects, lease)
}

// identify finds the processes that can write to any of the paths.
func identify(proc string, dir *fstree.Dir, paths []string, lease leaseFunc) ([]Use, error) {
	files, busy, unknown := map[inode]string{}, map[string]bool{}, false
	for _, path := range paths {
		free, known, err := lease(dir, path)
		if free {
			continue
		}
		info, statErr := dir.Lstat(path)
		id := inode{info.Device, info.Inode}
		switch err := cmp.Or(err, statErr); {
		case fstree.Vanished(err) || files[id] != "":
		case err != nil:
			return nil, err
		case known:
			files[id], busy[path] = path, true
		default:
			files[id], unknown = path, true
		}
	}
	if len(files) == 0 {
		return nil, nil
	}
	out, hidden, err := search(proc, files)
	if err != nil {
		return nil, err
	}
	if unknown && len(out) == 0 && len(hidden) > 0 {
		return nil, fmt.Errorf("cannot determine whether %s is in use: inspecting %s requires root, or "+
			"CAP_SYS_PTRACE and CAP_DAC_READ_SEARCH: %w",
			dir.Join("."), count(len(hidden)), hidden[0])
	}
	for _, u := range out {
		delete(busy, u.File)
	}
	for _, file := range slices.Sorted(maps.Keys(busy)) {
		// The writer may have exited since the first check.
		if free, _, err := lease(dir, file); err != nil || !free {
			out = append(out, Use{File: file})
		}
	}
	return out, nil
}

// leased implements leaseFunc by taking a read lease on the file and releasing it immediately.
func leased(dir *fstree.Dir, path string) (free, known bool, err error) {
	fd, err := dir.OpenFD(path, unix.O_RDONLY)
	if fstree.Vanished(err) {
		return true, true, nil
	}
	if err != nil {
		return false, false, err
	}
	defer unix.Close(fd) // releases the lease
	_, err = unix.FcntlInt(uintptr(fd), unix.F_SETLEASE, unix.F_RDLCK)
	switch {
	case err == nil:
		return true, true, nil
	case errors.Is(err, unix.EAGAIN):
		return false, true, nil
	}
	return false, false, nil
}

// search scans proc for the processes that can write to the files. hidden has an error for each process that it could
// not inspect.
func search(proc string, files map[inode]string) (out []Use, hidden []error, err error) {
	processes, err := os.ReadDir(proc)
	if err != nil {
		return nil, nil, fmt.Errorf("list processes: %w", err)
	}
	for _, e := range processes {
		pid, err := strconv.Atoi(e.Name())
		if err != nil {
			continue
		}
		uses, err := usesOf(filepath.Join(proc, e.Name()), files)
		if err != nil && !gone(err) { // a process that has exited does not matter
			hidden = append(hidden, err)
		}
		for _, u := range uses {
			u.PID, u.Process = pid, name(filepath.Join(proc, e.Name()))
			out = append(out, u)
		}
	}
	slices.SortFunc(out, func(a, b Use) int {
		return cmp.Or(cmp.Compare(a.PID, b.PID), strings.Compare(a.File, b.File))
	})
	return slices.Compact(out), hidden, nil
}

func count(n int) string {
	if n == 1 {
		return "a process"
	}
	return fmt.Sprintf("%d processes", n)
}

func gone(err error) bool { return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ESRCH) }

func identity(info fs.FileInfo) (inode, bool) {
	st, ok := info.Sys().(*syscall.Stat_t)
	if !ok {
		return inode{}, false
	}
	return inode{uint64(st.Dev), st.Ino}, true
}

func name(process string) string {
	text, err := os.ReadFile(filepath.Join(process, "comm"))
	if err != nil {
		return "a process"
	}
	return strings.TrimSpace(string(text))
}

// usesOf returns one process's uses of the files. Threads share their process's descriptors, so they need no separate
// check.
func usesOf(process string, files map[inode]string) ([]Use, error) {
	open, err := descriptors(process, files)
	if err != nil {
		return open, err
	}
	mapped, err := mappings(process, files)
	return append(open, mapped...), err
}

func descriptors(process string, files map[inode]string) ([]Use, error) {
	fds, err := os.ReadDir(filepath.Join(process, "fd"))
	if err != nil {
		return nil, err
	}
	var out []Use
	for _, fd := range fds {
		// Stat follows the /proc link to the file itself, even if the process is in another mount namespace.
		info, err := os.Stat(filepath.Join(process, "fd", fd.Name()))
		if gone(err) {
			continue
		}
		if err != nil {
			return out, err
		}
		id, ok := identity(info)
		file, ours := files[id]
		if !ok || !ours {
			continue
		}
		writes, err := forWriting(filepath.Join(process, "fdinfo", fd.Name()))
		if gone(err) {
			continue
		}
		if err != nil {
			return out, err
		}
		if writes {
			out = append(out, Use{File: file})
		}
	}
	return out, nil
}

// forWriting reports whether the octal flags in an fdinfo file allow writing.
func forWriting(fdinfo string) (bool, error) {
	text, err := os.ReadFile(fdinfo)
	if err != nil {
		return false, err
	}
	for line := range strings.Lines(string(text)) {
		if value, ok := strings.CutPrefix(line, "flags:"); ok {
			flags, err := strconv.ParseUint(strings.TrimSpace(value), 8, 64)
			return flags&syscall.O_ACCMODE != syscall.O_RDONLY, err
		}
	}
	return false, fmt.Errorf("%s has no flags", fdinfo)
}

// mappings returns the files that a process has mapped, from lines such as "7f1c… rw-s 00000000 fe:00 1234
// /var/lib/redis/x". Some file systems show a different device there than stat does, so a matching inode number and
// base name also count.
func mappings(process string, files map[inode]string) ([]Use, error) {
	text, err := os.ReadFile(filepath.Join(process, "maps"))
	if err != nil {
		return nil, err
	}
	var out []Use
	for line := range strings.Lines(string(text)) {
		f := strings.Fields(line)
		if len(f) < 6 || f[4] == "0" {
			continue
		}
		number, err := strconv.ParseUint(f[4], 10, 64)
		if err != nil {
			return out, fmt.Errorf("%s: %w", filepath.Join(process, "maps"), err)
		}
		for id, file := range files {
			if id.number == number && (device(f[3]) == id.device || filepath.Base(f[5]) == filepath.Base(file)) {
				out = append(out, Use{File: file, Mapped: true})
			}
		}
	}
	return out, nil
}

// device converts a hexadecimal "major:minor", such as "fe:00", to the encoding that stat uses.
func device(text string) uint64 {
	a, b, _ := strings.Cut(text, ":")
	major, err1 := strconv.ParseUint(a, 16, 32)
	minor, err2 := strconv.ParseUint(b, 16, 32)
	if err1 != nil || err2 != nil {
		return 0
	}
	return minor&0xff | (major&0xfff)<<8 | (minor&^0xff)<<12 | (major&^0xfff)<<32
}
