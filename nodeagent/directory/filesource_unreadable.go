package directory

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"runtime"
	"syscall"
	"time"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/host/fstree"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// A failed read may take a disk many seconds, and may damage the disk further. The source therefore remembers the file
// that a move could not read, and refuses requests for that file from memory. Only the next attempt's first manifest
// reads the file again, before any other file and before the service is stopped.

// failedRead is a move's latest failure to read a file or directory. It is immutable.
type failedRead struct {
	identity store.Identity
	path     string // relative to the copy's directory
	err      error
}

// errCorruptFS is Linux's EUCLEAN, with which a file system reports damaged metadata.
const errCorruptFS = syscall.Errno(117)

// isMediaError reports whether errno means that the disk or the file system cannot deliver stored data.
func isMediaError(errno syscall.Errno) bool {
	return errno == syscall.EIO || errno == syscall.EBADMSG || errno == errCorruptFS && runtime.GOOS == "linux"
}

// noteIfUnreadable remembers a media error below dir, which is the current path of the active copy's files, and returns
// the refusal that counts toward the move's halt. It returns any other error unchanged. A failed sync does not count,
// because a disk that refuses writes needs another remedy.
func (ps *partitionState) noteIfUnreadable(r record, dir string, err error) error {
	failure, ok := errors.AsType[*fs.PathError](err)
	errno, _ := errors.AsType[syscall.Errno](err)
	if !ok || !isMediaError(errno) || failure.Op == "sync" {
		return err
	}
	path := failure.Path // relative if the listing has opened the file through its directory
	if filepath.IsAbs(path) {
		path, _ = filepath.Rel(dir, path)
	}
	if !filepath.IsLocal(path) {
		return err
	}
	return ps.noteUnreadable(r, failure.Op, path, errno)
}

func (ps *partitionState) noteUnreadable(r record, op, path string, errno syscall.Errno) error {
	// Name the unfenced path, because the file returns there when the freeze ends.
	named := &fs.PathError{Op: op, Path: filepath.Join(ps.files(r).data, path), Err: errno}
	refusal := cluster.Blocked("", "%s", validText(named)).WithRemedy(cluster.CheckSourceDisk)
	ps.source.rememberFailure(&failedRead{r.Identity, path, refusal})
	return refusal
}

// loadFailure remembers the failed read in the active copy's record, if it has one.
func (ps *partitionState) loadFailure(r record) {
	if r.Unreadable != "" {
		_ = ps.noteUnreadable(r, "read", string(r.Unreadable), syscall.EIO) // the result is the remembered refusal
	}
}

// saveFailure copies the remembered failure to the record, so that a restarted agent leaves the service stopped for its
// rescue. The caller holds ps.opMu.
func (src *fileSource) saveFailure(ps *partitionState) {
	r, _ := ps.active()
	if r == nil {
		return
	}
	var path fstree.Name
	if failure := ps.source.failureOf(*r); failure != nil {
		path = fstree.Name(failure.path)
	}
	if path != r.Unreadable {
		ps.updateLater(func(r *record) { r.Unreadable = path })
		ps.flushOrWarn(src.log)
	}
}

// laterWrites warns if a copy with an unreadable file was written after the rescued files in dir were copied from it,
// as when its service has run again in between. The rescue preserves modification times.
func (s *Store) laterWrites(partition, dir string) (warnings []string) {
	ps := s.stateNamed(partition)
	if ps == nil {
		return nil
	}
	r, _ := ps.active()
	if r == nil || ps.source.failureOf(*r) == nil {
		return nil
	}
	original := ps.files(*r).current()
	written, file := lastWrite(original)
	if rescued, _ := lastWrite(dir); written.After(rescued.Add(timeSlack)) {
		warnings = append(warnings, fmt.Sprintf("%s in the original was written later than any file in %s, so the "+
			"replacement lacks the latest writes: rescue the original again before you discard it",
			validText(errors.New(file)), dir))
	}
	return warnings
}

// lastWrite returns the latest modification time of the files below dir, and the relative path of that file.
func lastWrite(dir string) (latest time.Time, file string) {
	// A failing disk may end the walk early, and the files so far are still evidence.
	_ = walk(dir, driver.Files{}, func(path string, info fstree.Info) error {
		if written := info.ModTime.Time(); info.Mode.IsRegular() && written.After(latest) {
			latest, file = written, path
		}
		return nil
	})
	return latest, file
}

func (st *sourceState) rememberFailure(f *failedRead) { st.failedRead.Store(f) }

// failureOf returns the latest failed read of a copy, or nil if the file has been read successfully since.
func (st *sourceState) failureOf(r record) *failedRead {
	if f := st.failedRead.Load(); f != nil && f.identity == r.Identity {
		return f
	}
	return nil
}

// rereadFailed reads the file that has failed before, if any. The listing may not read that file, because its digests
// are cached or its service is writing to it. The result is nil unless the file is still unreadable.
func (ps *partitionState) rereadFailed(r record, dir string) error {
	failure := ps.source.failureOf(r)
	if failure == nil {
		return nil
	}
	f, info, err := fstree.OpenRegular(filepath.Join(dir, failure.path))
	if err == nil {
		defer f.Close()
		var digests store.Digests
		err = digests.AddSparse(f, 0, info.Size, holesOf(f, info.Size))
	}
	if err = ps.noteIfUnreadable(r, dir, err); cluster.ReasonOf(err) == cluster.ReasonBlocked {
		return err
	}
	ps.source.rememberFailure(nil) // the listing reports any other error
	return nil
}

// ReadAt implements io.ReaderAt.
func (f readFile) ReadAt(p []byte, off int64) (int, error) {
	n, err := f.File.ReadAt(p, off)
	if err != nil && f.classify != nil {
		err = f.classify(err)
	}
	return n, err
}
