package partitionlog

import (
	"errors"
	"fmt"
	"io"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/naradctl/naradctl-plane/internal/host/resync"
)

// stateFile writes the state file of an open log. It is not safe for concurrent use.
type stateFile struct {
	fs  vfs.FS
	dir string
	// room is the length of a slot; 0 while it is not certain that the newest state is durable in the file as it is.
	room   int
	number uint64 // of the newest state
	// repeated says that whoever opens the file can see that the newest state is durable.
	repeated bool
}

// openStateFile reads a copy's state file, which is to be settled before anything depends on it.
func openStateFile(fs vfs.FS, dir string) (stateFile, *state, error) {
	in, err := fs.Open(fs.PathJoin(dir, stateName))
	if err != nil {
		return stateFile{}, nil, fmt.Errorf("read state: %w", err)
	}
	b, err := io.ReadAll(io.LimitReader(in, maxStateSize))
	if err = errors.Join(err, in.Close()); err != nil {
		return stateFile{}, nil, fmt.Errorf("read state: %w", err)
	}
	s, found, err := decodeSlots(b)
	return stateFile{fs: fs, dir: dir, room: found.room, number: found.number, repeated: found.repeated}, s, err
}

func readState(fs vfs.FS, dir string) (*state, error) {
	_, s, err := openStateFile(fs, dir)
	return s, err
}

// settle makes a file durable that was opened: whoever wrote it may have been told that a sync failed, or may have died
// before it. A state that was repeated is durable.
func (f *stateFile) settle() error {
	if f.repeated {
		return nil
	}
	if err := resync.Whole(f.fs, f.fs.PathJoin(f.dir, stateName)); err != nil {
		return fmt.Errorf("sync state: %w", err)
	}
	return syncDir(f.fs, f.dir)
}

// repeat writes the newest state, which is durable, a second time. This need not be synced: if it is lost, the next
// opening syncs what it could have left alone.
func (f *stateFile) repeat(s *state) {
	b := s.encodeSlot(f.number + 1)
	if f.repeated || f.room == 0 || len(b) > f.room {
		return
	}
	f.repeated = writeSlot(f.fs, f.fs.PathJoin(f.dir, stateName), b, f.after(), false) == nil
}

// after is where the state after the newest is written.
func (f *stateFile) after() int64 { return int64(f.room) * int64((f.number+1)%2) }

// repeatState is repeat for a file that was written whole and is durable since.
func repeatState(fs vfs.FS, dir string, s *state) {
	f := stateFile{fs: fs, dir: dir, room: len(s.encodeSlot(0))}
	f.repeat(s)
}

// replace puts a new file in the place of the old one, durably. It has s and nothing else.
func (f *stateFile) replace(s *state) error {
	b := s.encode()
	if err := stageState(f.fs, f.dir, b); err != nil {
		if !errors.Is(err, syscall.ENOSPC) || len(s.encodeSlot(f.number+2)) > f.room {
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
	f.room, f.repeated = 0, false
	if err := commitState(f.fs, f.dir); err != nil {
		return err
	}
	f.room, f.number = len(b)/2, 0
	return nil
}

// update writes s over the older of the file's two states, durably: one sync, where replace has two, a file made and
// one renamed. A newest state that gets damaged on the disk is not noticed then, since the one before it counts. So it
// is for changes that may be lost in that case.
func (f *stateFile) update(s *state) error {
	b := s.encodeSlot(f.number + 1)
	if len(b) > f.room {
		return f.replace(s)
	}
	room, at := f.room, f.after()
	f.room, f.repeated = 0, false // a write that fails may still reach the disk
	if err := writeSlot(f.fs, f.fs.PathJoin(f.dir, stateName), b, at, true); err != nil {
		return fmt.Errorf("update state: %w", err)
	}
	f.room, f.number = room, f.number+1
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

// writeState replaces dir's state file durably with one that has the content b. The directory itself must be durable in
// its parent.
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
