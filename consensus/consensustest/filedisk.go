package consensustest

import (
	"encoding/gob"
	"errors"
	"io/fs"
	"os"
)

// OpenDisk returns a disk backed by a file, for tests that kill the machine's process.
func OpenDisk(path string) (*Disk, error) {
	d := &Disk{path: path}
	f, err := os.Open(path)
	if errors.Is(err, fs.ErrNotExist) {
		return d, nil
	}
	if err != nil {
		return nil, err
	}
	defer f.Close()
	return d, gob.NewDecoder(f).Decode(&d.mu.state)
}

func (s state) writeFile(path string) error {
	f, err := os.Create(path + ".tmp")
	if err != nil {
		return err
	}
	if err := errors.Join(gob.NewEncoder(f).Encode(s), f.Sync(), f.Close()); err != nil {
		return err
	}
	return os.Rename(f.Name(), path)
}
