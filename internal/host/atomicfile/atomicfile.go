// Package atomicfile writes small files atomically: a reader never sees partial content, even after a crash. Every
// write is durable on return. The package does not create directories.
package atomicfile

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// Create writes a new file. If path exists, it returns an error that wraps fs.ErrExist and changes nothing.
func Create(path string, data []byte, mode fs.FileMode) error {
	return writer{mode: mode, publish: os.Link}.write(path, data)
}

// Replace writes a file, whether or not it exists.
func Replace(path string, data []byte, mode fs.FileMode) error {
	return writer{mode: mode, publish: os.Rename}.write(path, data)
}

// Rewrite is Replace, except that an existing file keeps its mode and owner.
func Rewrite(path string, data []byte, mode fs.FileMode) error {
	w := writer{mode: mode, publish: os.Rename}
	if info, err := os.Stat(path); err == nil {
		w.mode = info.Mode().Perm()
		w.owner, _ = info.Sys().(*syscall.Stat_t)
	} else if !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return w.write(path, data)
}

// ReplaceState is Replace for a daemon's private file, whose writers the caller serializes. It always uses the same
// temporary name, so repeated crashes leave at most one stray file.
func ReplaceState(path string, data []byte) error {
	return writer{mode: 0o600, temp: path + ".tmp", publish: os.Rename}.write(path, data)
}

// SyncDir makes the entries of a directory durable.
func SyncDir(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.Sync(), d.Close())
}

type writer struct {
	mode    fs.FileMode
	owner   *syscall.Stat_t // nil leaves the file to the calling user
	temp    string          // empty for a unique name
	publish func(temp, path string) error
}

func (w writer) write(path string, data []byte) error {
	tmp, err := w.createTemp(filepath.Dir(path))
	if err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	defer func() { _ = os.Remove(tmp.Name()) }() // it is already gone after a rename
	_, err = tmp.Write(data)
	if w.owner != nil {
		err = errors.Join(err, tmp.Chown(int(w.owner.Uid), int(w.owner.Gid)))
	}
	if err = errors.Join(err, tmp.Chmod(w.mode), tmp.Sync(), tmp.Close()); err == nil {
		err = w.publish(tmp.Name(), path)
	}
	if err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}
	return SyncDir(filepath.Dir(path))
}

func (w writer) createTemp(dir string) (*os.File, error) {
	if w.temp == "" {
		return os.CreateTemp(dir, ".tmp-")
	}
	return os.OpenFile(w.temp, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
}
