package dbhost

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"golang.org/x/sync/errgroup"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/destroy"
	"github.com/naradctl/naradctl-plane/internal/host/atomicfile"
)

// The limits of a recorded configuration. It travels in a spec, together with a copy of some of its files.
const (
	maxConfigBytes = 1 << 20
	maxConfigFiles = 1000
)

// configRoots are the directories in which the agent writes configurations. Each belongs to its database's user.
var configRoots = []string{"/etc/postgresql", "/etc/redis", "/etc/valkey"}

// ConfigRoot returns the directory that holds path and in which the agent may write it, or "".
func ConfigRoot(path string) string {
	for _, root := range configRoots {
		if path == filepath.Clean(path) && strings.HasPrefix(path, root+"/") {
			return root
		}
	}
	return ""
}

// Unit is the record of a server that runs in its package's unit. It is part of the server's state, because a lost host
// takes /etc with it.
type Unit struct {
	Name string `json:"name"`
	// Enabled lists which of two units start at boot: this unit, and its parent, such as postgresql.service.
	Enabled []string `json:"enabled,omitempty"`
	// Patterns match the configuration's files and trees. Files holds what they match, by path.
	Patterns []string        `json:"patterns"`
	Files    map[string]File `json:"files"`
	// Problem explains why the configuration cannot move, if it cannot.
	Problem string `json:"problem,omitempty"`
}

// File is an entry of a configuration. The zero value is a missing one.
type File struct {
	Mode fs.FileMode `json:"mode"`
	// Data is the content of a file, or the target of a symbolic link.
	Data []byte `json:"data,omitempty"`
}

func (f File) equal(other File) bool { return f.Mode == other.Mode && bytes.Equal(f.Data, other.Data) }

func (f File) missing() bool { return f.equal(File{}) }

func (f File) isLink() bool { return f.Mode&fs.ModeSymlink != 0 }

// RecordUnit reads the configuration of a server in a unit. group is the unit that it is a part of, or "". needed are
// the files that the server reads, which the patterns must cover.
func (a Account) RecordUnit(name, group string, patterns, needed []string) *Unit {
	u := &Unit{Name: name, Patterns: patterns}
	for _, unit := range []string{name, group} {
		if unit != "" && isEnabled(unit) {
			u.Enabled = append(u.Enabled, unit)
		}
	}
	var err error
	if u.Files, err = a.readConfig(patterns); err != nil {
		u.Problem = "the server's configuration cannot be carried to another host: " + err.Error()
		return u
	}
	for _, path := range needed {
		if !u.Carries(path) {
			u.Problem = fmt.Sprintf("the server reads %s, which would not move with it: make it a regular file "+
				"beside the main configuration file", path)
			break
		}
	}
	return u
}

// Edited returns a copy of the record in which edit has replaced the content of each regular file.
func (u Unit) Edited(edit func(path string, text []byte) []byte) *Unit {
	u.Files = maps.Clone(u.Files)
	for path, f := range u.Files {
		if f.Mode.IsRegular() {
			u.Files[path] = File{f.Mode, edit(path, f.Data)}
		}
	}
	return &u
}

// Carries reports whether a move brings the file at path along. u may be nil.
func (u *Unit) Carries(path string) bool {
	return u != nil && !u.Files[path].missing() && u.Files[path].Mode.IsRegular()
}

// validate refuses a record that would make the agent write outside the databases' directories.
func (u *Unit) validate(a Account) error {
	switch {
	case u.Problem != "":
		return errors.New(u.Problem)
	case !cluster.IsUnitName(u.Name):
		return fmt.Errorf("%q is not the name of a service", u.Name)
	case a.uid == 0:
		return errors.New("a server that keeps its unit must not run as root")
	}
	for _, path := range slices.Concat(u.Patterns, slices.Collect(maps.Keys(u.Files))) {
		if ConfigRoot(path) == "" {
			return fmt.Errorf("%q is not in %s", path, strings.Join(configRoots, " or "))
		}
	}
	return nil
}

// readConfig recursively reads the files and directories that match the patterns. Entries that the account cannot read
// are skipped, because the server runs as the account and cannot use such entries either.
func (a Account) readConfig(patterns []string) (map[string]File, error) {
	files, size := map[string]File{}, 0
	visit := func(path string, entry fs.DirEntry, err error) error {
		var f File
		if err == nil {
			f, err = a.readEntry(path)
		}
		switch temporary, _ := filepath.Match(TempFiles, filepath.Base(path)); {
		case Absent(err), errors.Is(err, fs.ErrPermission), temporary, err == nil && f.missing():
			return nil
		case err != nil:
			return err
		}
		files[path] = f
		if size += len(f.Data); size > maxConfigBytes || len(files) > maxConfigFiles {
			return fmt.Errorf("with %s the configuration exceeds %d files or %d MiB: keep other files elsewhere", path,
				maxConfigFiles, maxConfigBytes>>20)
		}
		return nil
	}
	return files, a.Do(func() error {
		for _, pattern := range patterns {
			matches, _ := filepath.Glob(pattern) // a malformed pattern matches nothing
			for _, match := range matches {
				if err := filepath.WalkDir(match, visit); err != nil {
					return err
				}
			}
		}
		return nil
	})
}

// readEntry returns the zero File for a special file. The caller acts as the account.
func (a Account) readEntry(path string) (f File, err error) {
	info, err := os.Lstat(path)
	if err != nil {
		return f, err
	}
	switch f.Mode = info.Mode() & (fs.ModeType | fs.ModePerm); f.Mode.Type() {
	case fs.ModeDir:
	case fs.ModeSymlink:
		var target string
		target, err = os.Readlink(path)
		f.Data = []byte(target)
	case 0:
		f.Data, err = a.ReadFile(path)
		// PostgreSQL accepts a key that a group can read only if root owns it, and the account will own the copy.
		if info.Sys().(*syscall.Stat_t).Uid == 0 && bytes.Contains(f.Data, []byte("PRIVATE KEY-----")) {
			f.Mode &= 0o700
		}
	default:
		f = File{}
	}
	return f, err
}

// configChanges returns the current state of each configuration entry on this host that differs from u. The result
// includes entries that match u.Patterns but are absent from u.Files, and missing parent directories.
func (a Account) configChanges(u *Unit) (map[string]File, error) {
	current, err := a.readConfig(u.Patterns)
	if err != nil {
		return nil, fmt.Errorf("read this host's configuration: %w", err)
	}
	changes := maps.Clone(current)
	for path, f := range u.Files {
		if current[path].equal(f) {
			delete(changes, path)
			continue
		}
		if current[path].missing() && Exists(path) {
			return nil, fmt.Errorf("user %s cannot read %s, so the file cannot be backed up: move it away",
				a.Name, path)
		}
		changes[path] = current[path]
		for dir := filepath.Dir(path); ConfigRoot(dir) != "" && !Exists(dir); dir = filepath.Dir(dir) {
			changes[dir] = File{}
		}
	}
	return changes, nil
}

// writeEntries durably gives each path the entry in files. The account's permissions limit what a link can redirect.
func (a Account) writeEntries(files map[string]File) error {
	paths := slices.Sorted(maps.Keys(files))
	why := destroy.Redundant("a configuration file that was saved, or that a move has brought")
	err := a.Do(func() error {
		for _, path := range slices.Backward(paths) {
			info, err := os.Lstat(path)
			want := files[path]
			if err != nil || !want.missing() && want.Mode.Type() == info.Mode().Type() && !want.isLink() {
				continue
			}
			// A directory stays if it holds entries that the move did not put there.
			if err := destroy.Remove(path, why); err != nil && !info.IsDir() {
				return err
			}
			if err := Sync(filepath.Dir(path)); err != nil {
				return err
			}
		}
		for _, path := range paths {
			if err := prepareEntry(path, files[path]); err != nil {
				return err
			}
		}
		return nil
	})
	// The files are written concurrently, because clients may be waiting.
	var writes errgroup.Group
	writes.SetLimit(8)
	for path, f := range files {
		if err == nil && !f.missing() && f.Mode.IsRegular() {
			writes.Go(func() error { return a.Do(func() error { return atomicfile.Replace(path, f.Data, f.Mode) }) })
		}
	}
	return errors.Join(err, writes.Wait())
}

// prepareEntry creates a directory or a link, or else only the parents of a file.
func prepareEntry(path string, f File) error {
	if f.missing() {
		return nil
	}
	if dir := filepath.Dir(path); !Exists(dir) {
		if err := prepareEntry(dir, File{Mode: fs.ModeDir | 0o755}); err != nil {
			return err
		}
	}
	var err error
	switch {
	case f.Mode.IsRegular():
		return nil
	case !f.Mode.IsDir():
		err = os.Symlink(string(f.Data), path)
	case Exists(path):
		err = os.Chmod(path, f.Mode.Perm())
	default:
		err = errors.Join(os.Mkdir(path, 0o700), os.Chmod(path, f.Mode.Perm()))
	}
	return errors.Join(err, Sync(filepath.Dir(path)))
}

// RewriteConfig durably replaces the content of an existing configuration file, unless it already has that content.
// A symbolic link stays one.
func (a Account) RewriteConfig(path string, text []byte) error {
	return a.Do(func() error {
		target, err := filepath.EvalSymlinks(path)
		if err != nil {
			return err
		}
		f, err := a.readEntry(target)
		if err != nil || bytes.Equal(f.Data, text) {
			return err
		}
		return atomicfile.Replace(target, text, f.Mode.Perm())
	})
}
