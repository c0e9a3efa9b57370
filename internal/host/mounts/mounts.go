// Package mounts finds mount points, including bind mounts within one file system. Except for Binds, it sees only this
// process's mount namespace. It does not mount or unmount.
package mounts

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// IsMountPoint reports whether a file or directory is the root of a mount. It does not follow a symbolic link.
// Detecting a bind mount needs Linux 5.8.
func IsMountPoint(path string) bool {
	if root, known := mountRoot(unix.AT_FDCWD, path); known {
		return root
	}
	var own, parent unix.Stat_t
	if unix.Lstat(path, &own) != nil || unix.Stat(filepath.Dir(path), &parent) != nil {
		return false
	}
	return own.Mode&unix.S_IFMT == unix.S_IFDIR && own.Dev != parent.Dev
}

// IsRoot reports whether an open file is the root of a mount, or a directory on another device than its parent.
func IsRoot(f *os.File) bool {
	fd := int(f.Fd())
	if root, _ := mountRoot(fd, ""); root {
		return true
	}
	var own, parent unix.Stat_t
	return unix.Fstat(fd, &own) == nil && unix.Fstatat(fd, "..", &parent, 0) == nil && own.Dev != parent.Dev
}

// Below returns the sorted paths, relative to dir, of the mount points inside it. It reads the kernel's mount table
// instead of walking dir. The result is empty if dir does not exist, or the system has no such table.
func Below(dir string) ([]string, error) {
	dir, err := filepath.Abs(dir)
	if err == nil {
		dir, err = filepath.EvalSymlinks(dir)
	}
	var table []byte
	if err == nil {
		table, err = os.ReadFile("/proc/self/mountinfo")
	}
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	var found []string
	for _, m := range parseTable(string(table)) {
		rel, ok := strings.CutPrefix(m.point, strings.TrimSuffix(dir, "/")+"/")
		if ok && rel != "" && !hidden(m.point) {
			found = append(found, rel)
		}
	}
	slices.Sort(found)
	return slices.Compact(found), err
}

// hidden reports whether a later mount on a parent directory covers a mount point.
func hidden(point string) bool {
	if root, known := mountRoot(unix.AT_FDCWD, point); known {
		return !root
	}
	_, err := os.Lstat(point)
	return errors.Is(err, fs.ErrNotExist)
}

// mount records that the directory root of a device's file system is mounted at point.
type mount struct {
	placement
	readOnly bool
}

type placement struct{ device, root, point string }

// isIn reports whether a table has the same mount, with any options.
func (m mount) isIn(table []mount) bool {
	return slices.ContainsFunc(table, func(other mount) bool { return other.placement == m.placement })
}

// parseTable parses the format of proc_pid_mountinfo(5).
func parseTable(table string) (out []mount) {
	for line := range strings.Lines(table) {
		if fields := strings.SplitN(line, " ", 6); len(fields) == 6 {
			at := placement{fields[2], unescape(fields[3]), unescape(fields[4])}
			out = append(out, mount{at, strings.HasPrefix(fields[5], "ro")})
		}
	}
	return out
}

// unescape decodes the octal escapes that the kernel writes for spaces, tabs, newlines and backslashes.
func unescape(field string) string {
	var out strings.Builder
	for i := 0; i < len(field); i++ {
		c := field[i]
		if c == '\\' && i+4 <= len(field) {
			if n, err := strconv.ParseUint(field[i+1:i+4], 8, 8); err == nil {
				c, i = byte(n), i+3
			}
		}
		out.WriteByte(c)
	}
	return out.String()
}
