package dbhost

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/destroy"
	"github.com/naradctl/naradctl-plane/internal/host/atomicfile"
	"github.com/naradctl/naradctl-plane/internal/host/fstree"
)

// Files that the drivers keep in a data directory.
const (
	// StateFile describes how to run the server. It travels with the data.
	StateFile = "naradctl-plane.json"
	// LogFile receives the output of a server that runs without systemd.
	LogFile = "naradctl-plane.log"
	// TempFiles matches the files that WriteFile has not renamed yet.
	TempFiles = ".tmp-*"
)

// NeverRecorded is the blocker for a stopped server without a StateFile.
const NeverRecorded = "the agent has not recorded the server's configuration, which a move needs: get the server to " +
	"start on this host first"

// Absent reports whether an error means that a path does not exist. A fenced directory is replaced by a plain file.
func Absent(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR)
}

// Exists reports whether a path exists.
func Exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// Empty reports whether a directory is missing or has no content.
func Empty(dir string) (bool, error) {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return true, nil
	}
	return len(entries) == 0 || len(entries) == 1 && entries[0].Name() == "lost+found", err
}

// ReadFile reads a configuration or state file as the account.
func (a Account) ReadFile(path string) (data []byte, err error) {
	err = a.Do(func() error {
		f, err := os.Open(path)
		if err != nil {
			return err
		}
		defer f.Close()
		data, err = io.ReadAll(io.LimitReader(f, driver.MaxSpecBytes+1))
		if len(data) > driver.MaxSpecBytes {
			return fmt.Errorf("%s exceeds the limit of %d bytes", path, driver.MaxSpecBytes)
		}
		return err
	})
	return data, err
}

// ReadHeader returns the first n bytes of a regular file, or nil if it has fewer or cannot be read.
func ReadHeader(path string, n int) []byte {
	f, _, err := fstree.OpenRegular(path)
	if err != nil {
		return nil
	}
	defer f.Close()
	header := make([]byte, n)
	if read, _ := f.ReadAt(header, 0); read < n {
		return nil
	}
	return header
}

// WriteFile atomically and durably replaces a private file of the account, unless it already has that content.
func (a Account) WriteFile(path string, data []byte) error {
	return a.Do(func() error {
		if info, err := os.Lstat(path); err == nil && info.Mode().IsRegular() {
			if current, err := a.ReadFile(path); err == nil && bytes.Equal(current, data) {
				return nil
			}
		}
		return atomicfile.Replace(path, data, 0o600)
	})
}

// RemoveRunDir deletes a directory that MakeRunDir returned.
func RemoveRunDir(run string) error {
	return destroy.RemoveAll(run, destroy.Scratch("a server's run directory"))
}

// Remove deletes a file or tree as the account. A missing path is not an error.
func (a Account) Remove(path string, why destroy.Evidence) error {
	return a.Do(func() error { return destroy.RemoveAll(path, why) })
}

// Sync flushes a file or directory to disk.
func Sync(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}

// LoadState decodes a directory's StateFile, if there is one, and returns the account that runs the server: the owner
// of that file, or else of the directory. Unlike the file's content, its owner cannot be forged.
func LoadState(dir string, state any) (Account, error) {
	path := filepath.Join(dir, StateFile)
	a, err := Owner(path)
	if errors.Is(err, fs.ErrNotExist) {
		return Owner(dir)
	}
	if err != nil {
		return a, err
	}
	data, err := a.ReadFile(path)
	if err != nil {
		return a, err
	}
	if err := json.Unmarshal(data, state); err != nil {
		return a, fmt.Errorf("%s is damaged: remove it and start the server manually to recreate it: %w", path, err)
	}
	return a, nil
}

// SaveState durably replaces a directory's StateFile.
func (a Account) SaveState(dir string, state any) error {
	data, err := json.MarshalIndent(state, "", "  ")
	if err != nil {
		return err
	}
	return a.WriteFile(filepath.Join(dir, StateFile), data)
}

// MakeDir creates a private directory for the account, in a parent that belongs to the agent.
func (a Account) MakeDir(dir string) error {
	if err := os.Mkdir(dir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	if !a.isSelf() {
		if err := os.Lchown(dir, a.uid, a.gid); err != nil {
			return err
		}
	}
	if err := a.CheckReach(dir); err != nil {
		return err
	}
	return a.Do(func() error { return os.Chmod(dir, 0o700) })
}

// RunDir returns the directory for a server's private sockets. Data directories have paths too long for sockets.
func RunDir(dir string) string {
	if os.Geteuid() == 0 {
		return filepath.Join("/run/naradctl-plane-db", key(dir))
	}
	return filepath.Join(fmt.Sprintf("/tmp/naradctl-plane-db-%d", os.Geteuid()), key(dir))
}

// MakeRunDir creates the RunDir of a data directory.
func (a Account) MakeRunDir(dir string) (string, error) {
	run := RunDir(dir)
	parent := filepath.Dir(run)
	if err := os.MkdirAll(parent, 0o711); err != nil {
		return "", err
	}
	if owner, err := Owner(parent); err != nil || !owner.isSelf() {
		return "", fmt.Errorf("%s does not belong to the agent's user: remove it", parent)
	}
	if err := os.Chmod(parent, 0o711); err != nil {
		return "", err
	}
	return run, a.MakeDir(run)
}

// ProvideSocketDir reports whether the account can create sockets in dir. It creates a missing directory such as
// /run/redis, which the package's own unit would have created.
func (a Account) ProvideSocketDir(dir string) bool {
	dir = filepath.Clean(dir)
	if missingInRun(dir) {
		if a.MakeDir(dir) != nil || os.Chmod(dir, 0o755) != nil {
			return false
		}
	}
	return a.CanWrite(dir)
}

// CanProvideSocketDir predicts the result of ProvideSocketDir, and creates nothing.
func (a Account) CanProvideSocketDir(dir string) bool {
	dir = filepath.Clean(dir)
	return a.CanWrite(dir) || missingInRun(dir) && Self().CanWrite(filepath.Dir(dir))
}

func missingInRun(dir string) bool { return inRun(dir) && !Exists(dir) }

func inRun(dir string) bool { return filepath.Dir(dir) == "/run" || filepath.Dir(dir) == "/var/run" }

func (h Host) notePath(dir, name string) string {
	return filepath.Join(h.StateDir, key(dir)+"."+name)
}

// Note returns a host-local fact about a data directory, or "". Notes remain readable while the directory is fenced.
func (h Host) Note(dir, name string) string {
	value, _ := os.ReadFile(h.notePath(dir, name))
	return string(value)
}

// SetNote durably records a fact for Note. An empty value removes it.
func (h Host) SetNote(dir, name, value string) error {
	if value == "" {
		return destroy.RemoveAll(h.notePath(dir, name), destroy.Scratch("a driver's note"))
	}
	if err := os.MkdirAll(h.StateDir, 0o700); err != nil {
		return err
	}
	return Self().WriteFile(h.notePath(dir, name), []byte(value))
}

// CreateDir durably creates a directory for the account. Only the agent's user may be able to write to its parent.
func (a Account) CreateDir(dir string, mode fs.FileMode) error {
	if err := os.Mkdir(dir, mode); err != nil {
		return err
	}
	return errors.Join(os.Chmod(dir, mode), os.Lchown(dir, a.uid, a.gid), Sync(dir), Sync(filepath.Dir(dir)))
}
