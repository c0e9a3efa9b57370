package drivertest

import (
	"errors"
	"hash/fnv"
	"io"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/naradctl/naradctl-plane/driver"
)

// walk calls fn for every entry of a copy that is not omitted. Paths are relative to dir; "." is dir itself.
func walk(dir string, files driver.Files, fn func(rel string, info fs.FileInfo) error) error {
	return filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if errors.Is(err, fs.ErrNotExist) && path != dir {
			return nil // the running store removed it
		}
		if err != nil {
			return err
		}
		rel, err := filepath.Rel(dir, path)
		if err != nil {
			return err
		}
		if files.IsOmitted(rel) {
			if d.IsDir() {
				return fs.SkipDir
			}
			return nil
		}
		info, err := d.Info()
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		if err != nil {
			return err
		}
		return fn(rel, info)
	})
}

// digests returns a hash of each file's contents, by relative path. Other entries are represented by their mode.
func digests(dir string, files driver.Files) (map[string]uint64, error) {
	out := map[string]uint64{}
	err := walk(dir, files, func(rel string, info fs.FileInfo) error {
		if !info.Mode().IsRegular() {
			out[rel] = uint64(info.Mode())
			return nil
		}
		f, err := os.Open(filepath.Join(dir, rel))
		if errors.Is(err, fs.ErrNotExist) {
			return nil // the running store removed it
		}
		if err != nil {
			return err
		}
		defer f.Close()
		h := fnv.New64a()
		_, err = io.Copy(h, f)
		out[rel] = h.Sum64()
		return err
	})
	return out, err
}

// different returns the first name whose digest differs between a and b, or "" if they are equal.
func different(a, b map[string]uint64) string {
	for _, m := range []map[string]uint64{a, b} {
		for _, name := range slices.Sorted(maps.Keys(m)) {
			x, inA := a[name]
			y, inB := b[name]
			if x != y || inA != inB {
				return name
			}
		}
	}
	return ""
}

// copyFiles copies the entries that are not omitted, preserving owners and modes.
func copyFiles(from, to string, files driver.Files) error {
	return walk(from, files, func(rel string, info fs.FileInfo) error {
		target := filepath.Join(to, rel)
		switch {
		case info.IsDir():
			if err := os.MkdirAll(target, info.Mode().Perm()); err != nil {
				return err
			}
		case info.Mode().IsRegular():
			if err := copyFile(filepath.Join(from, rel), target, info.Mode().Perm()); err != nil {
				return err
			}
		case info.Mode()&fs.ModeSymlink != 0:
			return &fs.PathError{
				Op: "copy", Path: filepath.Join(from, rel),
				Err: errors.New("a symlink cannot be copied to another host: list it in omitted, " +
					"or keep the files in the directory"),
			}
		default:
			return nil // sockets and pipes belong to a running process
		}
		if st, ok := info.Sys().(*syscall.Stat_t); ok && os.Geteuid() == 0 {
			return os.Lchown(target, int(st.Uid), int(st.Gid))
		}
		return nil
	})
}

func copyFile(from, to string, mode fs.FileMode) error {
	in, err := os.Open(from)
	if err != nil {
		return err
	}
	defer in.Close()
	out, err := os.OpenFile(to, os.O_CREATE|os.O_EXCL|os.O_WRONLY, mode)
	if err != nil {
		return err
	}
	_, err = io.Copy(out, in)
	return errors.Join(err, out.Close())
}
