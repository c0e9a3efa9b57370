package partitionlog

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/naradctl/naradctl-plane/internal/host/blockread"
	"github.com/naradctl/naradctl-plane/internal/host/resync"
)

// stateFile writes the state file of an open log. It is not safe for concurrent use.
type stateFile struct {
	fs  vfs.FS
	dir string
	// slotSize is the length of a slot. It is 0 while the newest state may not be durable, which makes the next write
	// replace the file.
	slotSize int
	number   uint64 // of the newest state
	// repeated means that both slots hold the newest state. The next open takes the repetition as proof of durability.
	repeated bool
	// readErr is set if a part of the file is unreadable, although a slot is valid.
	readErr error
}

// stateBuffers saves allocations and system calls for the monitor, which keeps reading state files.
var stateBuffers = sync.Pool{New: func() any { return new(bytes.Buffer) }}

// openStateFile reads a copy's state file. Call sync before relying on the state being durable. An unreadable slot is
// ignored, like one with a wrong checksum.
func openStateFile(fs vfs.FS, dir string) (stateFile, *state, error) {
	b := stateBuffers.Get().(*bytes.Buffer)
	defer stateBuffers.Put(b) // a decoded state does not refer to the buffer
	b.Reset()
	path := fs.PathJoin(dir, stateName)
	var err error
	reads, ok := fs.(*blockread.FS)
	failed := ok && reads.HasFailed(path)
	if !failed {
		err = readBuffered(fs, path, b)
	}
	file, content := stateFile{fs: fs, dir: dir}, b.Bytes()
	if failed || errors.Is(err, syscall.EIO) {
		var unreadable blockread.Ranges
		if content, unreadable, err = readZeroFilled(fs, path); len(unreadable) > 0 {
			file.readErr = &blockread.Error{Path: path, Range: unreadable[0]}
		}
	}
	if err != nil {
		return stateFile{}, nil, fmt.Errorf("read state: %w", err)
	}
	s, found, err := decodeSlots(content)
	if err != nil && file.readErr != nil {
		err = fmt.Errorf("read state: %w", file.readErr)
	}
	file.slotSize, file.number, file.repeated = found.slotSize, found.number, found.repeated
	return file, s, err
}

// readBuffered appends a state file to b.
func readBuffered(fs vfs.FS, path string, b *bytes.Buffer) error {
	in, err := openReader(fs, path)
	if err != nil {
		return err
	}
	_, err = b.ReadFrom(io.LimitReader(in, maxStateSize))
	return errors.Join(err, in.Close())
}

// readZeroFilled returns a state file with zeros in place of its unreadable sectors.
func readZeroFilled(fs vfs.FS, path string) ([]byte, blockread.Ranges, error) {
	f, err := fs.Open(path)
	if err != nil {
		return nil, nil, err
	}
	defer func() { _ = f.Close() }() // read-only
	info, err := f.Stat()
	if err != nil {
		return nil, nil, err
	}
	b := make([]byte, min(info.Size(), maxStateSize))
	_, unreadable, err := blockread.ReadZeroFilled(context.Background(), f, b, 0)
	return b, unreadable, err
}

func readState(fs vfs.FS, dir string) (*state, error) {
	_, s, err := openStateFile(fs, dir)
	return s, err
}

// sync makes a newly opened state file durable, because its writer may have crashed before the sync, or the sync may
// have failed. A repeated state is already durable. A partly unreadable file is replaced with its state, s.
func (f *stateFile) sync(s *state) error {
	if f.readErr != nil {
		f.slotSize, f.readErr = 0, nil
		return f.replace(s)
	}
	if f.repeated {
		return nil
	}
	if err := resync.Whole(f.fs, f.fs.PathJoin(f.dir, stateName)); err != nil {
		return fmt.Errorf("sync state: %w", err)
	}
	return syncDir(f.fs, f.dir)
}

// repeat copies the newest state, which must be durable, into the other slot. It does not sync: losing the copy only
// costs the next open an unnecessary sync.
func (f *stateFile) repeat(s *state) {
	b := s.encodeSlot(f.number + 1)
	if f.repeated || f.slotSize == 0 || len(b) > f.slotSize {
		return
	}
	f.repeated = writeSlot(f.fs, f.fs.PathJoin(f.dir, stateName), b, f.nextSlotOffset(), false) == nil
}

// nextSlotOffset returns the file position of the slot for the next state.
func (f *stateFile) nextSlotOffset() int64 { return int64(f.slotSize) * int64((f.number+1)%2) }

// repeatState is repeat for a newly created state file that is already durable.
func repeatState(fs vfs.FS, dir string, s *state) {
	f := stateFile{fs: fs, dir: dir, slotSize: len(s.encodeSlot(0))}
	f.repeat(s)
}

// replace durably replaces the file with a new one that holds only s.
func (f *stateFile) replace(s *state) error {
	b := s.encode()
	if err := stageState(f.fs, f.dir, b); err != nil {
		if !errors.Is(err, syscall.ENOSPC) || len(s.encodeSlot(f.number+2)) > f.slotSize {
			return err
		}
		// Retention must work on a full disk. Overwriting both slots needs no space and also leaves no older state.
		if err := syncDir(f.fs, f.dir); err != nil {
			return err
		}
		if err := f.update(s); err != nil {
			return err
		}
		return f.update(s)
	}
	f.slotSize, f.repeated = 0, false
	if err := commitState(f.fs, f.dir); err != nil {
		return err
	}
	f.slotSize, f.number = len(b)/2, 0
	return nil
}

// update durably overwrites the older slot with s. It needs one sync, whereas replace needs two and a rename. However,
// if the new slot is later damaged, the previous state silently takes effect, so update is only for changes whose loss
// is tolerable.
func (f *stateFile) update(s *state) error {
	b := s.encodeSlot(f.number + 1)
	if len(b) > f.slotSize {
		return f.replace(s)
	}
	room, at := f.slotSize, f.nextSlotOffset()
	f.slotSize, f.repeated = 0, false // a write that fails may still reach the disk
	if err := writeSlot(f.fs, f.fs.PathJoin(f.dir, stateName), b, at, true); err != nil {
		return fmt.Errorf("update state: %w", err)
	}
	f.slotSize, f.number = room, f.number+1
	return nil
}

func writeSlot(fs vfs.FS, path string, b []byte, at int64, sync bool) error {
	f, err := fs.OpenReadWrite(path, writeCategory)
	if err != nil {
		return err
	}
	if _, err = f.WriteAt(b, at); err == nil && sync {
		err = f.SyncData()
	}
	return errors.Join(err, f.Close())
}

// writeState durably replaces dir's state file with the contents b. The directory's own entry must already be durable.
func writeState(fs vfs.FS, dir string, b []byte) error {
	if err := stageState(fs, dir, b); err != nil {
		return err
	}
	return commitState(fs, dir)
}

// stageState writes the next state file under a temporary name. The current file is unaffected if it fails.
func stageState(fs vfs.FS, dir string, b []byte) error {
	if err := writeSynced(fs, fs.PathJoin(dir, stateTmpName), b); err != nil {
		return fmt.Errorf("write state: %w", err)
	}
	return nil
}

func commitState(fs vfs.FS, dir string) error {
	if err := fs.Rename(fs.PathJoin(dir, stateTmpName), fs.PathJoin(dir, stateName)); err != nil {
		return fmt.Errorf("write state: %w", err)
	}
	return syncDir(fs, dir)
}
