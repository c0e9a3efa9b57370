package blockread

import (
	"errors"
	"io"
	"sync"
	"syscall"
	"unsafe"

	"github.com/cockroachdb/pebble/v2/vfs"
)

const (
	// blockSize is the physical sector size of most disks, and sectorSize that of the others.
	blockSize  = 4 << 10
	sectorSize = 512
	// maxDirect bounds one direct read, and so the number of blocks that are read singly after it has failed.
	maxDirect = 256 << 10
)

// file is an open file of an FS.
type file struct {
	vfs.File
	fs   *FS
	path string

	// mu serializes reads, because the switch to direct I/O changes the descriptor.
	mu sync.Mutex
	// known is set once the file is read directly.
	known *failures
	// needsAlignment means that the descriptor refuses reads that are not aligned to the device's sectors.
	needsAlignment bool
	// singlyUntil is the end of the last read of several blocks that has failed.
	singlyUntil int64
	buf         []byte
}

// ReadAt implements io.ReaderAt.
func (f *file) ReadAt(b []byte, at int64) (int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if err := f.recall(); err != nil {
		return 0, err
	}
	if f.known != nil {
		return f.readDirectly(b, at)
	}
	n, err := f.File.ReadAt(b, at)
	if err == nil || !isMediaError(err) {
		return n, err
	}
	info, statErr := f.Stat()
	if statErr != nil {
		return n, errors.Join(err, statErr)
	}
	f.bypassCache(f.fs.remember(f.path, info))
	more, err := f.readDirectly(b[n:], at+int64(n))
	return n + more, err
}

// Prefetch implements vfs.File. It does nothing after an error, because the kernel would read the bad blocks too.
func (f *file) Prefetch(at, n int64) error {
	if f.fs.HasFailed(f.path) {
		return nil
	}
	return f.File.Prefetch(at, n)
}

// recall switches to direct reads if another reader has had an error, and the file has not changed since.
func (f *file) recall() error {
	known := f.fs.lookup(f.path)
	if known == nil || known == f.known {
		return nil
	}
	info, err := f.Stat()
	switch {
	case err != nil:
		return err
	case known.describes(info):
		f.bypassCache(known)
	default:
		f.fs.forget(f.path, known)
	}
	return nil
}

func (f *file) bypassCache(known *failures) {
	if fd := f.Fd(); f.known == nil && fd != vfs.InvalidFd {
		f.needsAlignment = startDirect(fd)
	}
	f.known = known
}

// readDirectly is ReadAt for a file that has had an error.
func (f *file) readDirectly(b []byte, at int64) (n int, _ error) {
	info, err := f.Stat() // the file may have grown since the error
	if err != nil {
		return 0, err
	}
	for n < len(b) {
		pos := at + int64(n)
		if pos >= info.Size() {
			return n, io.EOF
		}
		got, err := f.step(Range{pos, min(at+int64(len(b)), info.Size())}, info.Size())
		n += copy(b[n:], got)
		if err != nil {
			return n, err
		}
	}
	return n, nil
}

// step returns a prefix of the wanted bytes. The prefix is empty if the step has only narrowed down a failure.
func (f *file) step(want Range, size int64) ([]byte, error) {
	known := f.known
	known.mu.Lock()
	defer known.mu.Unlock()
	bad := known.bad.next(want.From)
	if bad.From <= want.From {
		return nil, &Error{f.path, Range{want.From, min(bad.To, size)}}
	}
	limit := int64(maxDirect)
	if want.From < f.singlyUntil {
		limit = blockSize
	}
	want.To = min(want.To, bad.From, alignDown(want.From, blockSize)+limit)
	span := want.aligned(blockSize)
	if known.bad.Overlaps(span.From, span.To) {
		span = want.aligned(sectorSize) // a block is only partly bad, so the device has small sectors
	}
	data := f.buffer(span)
	n, err := f.read(data, span.From, size)
	if errors.Is(err, syscall.EINVAL) && f.needsAlignment {
		stopDirect(f.Fd()) // the file system has accepted the flag, but not the read
		f.needsAlignment = false
		return nil, nil
	}
	switch {
	case !isMediaError(err):
		want.To = min(want.To, max(want.From, span.From+int64(n)))
	case span.To > alignDown(span.From, blockSize)+blockSize:
		f.singlyUntil = span.To
		return nil, nil
	default:
		var found Ranges
		if data, found, err = f.probe(span); err != nil {
			return nil, err
		}
		known.bad.Add(found)
		want.To = min(want.To, max(want.From, found.next(want.From).From))
	}
	return data[want.From-span.From : want.To-span.From], err
}

// probe reads a part of one block by sectors. It returns the part's bytes and its unreadable sectors.
func (f *file) probe(part Range) (data []byte, bad Ranges, _ error) {
	info, err := f.Stat()
	if err != nil {
		return nil, nil, err
	}
	data = f.buffer(part)
	end := min(part.To, alignUp(info.Size(), sectorSize))
	try := func(r Range) error {
		_, err := f.read(data[r.From-part.From:r.To-part.From], r.From, info.Size())
		if isMediaError(err) {
			bad = bad.with(r)
			return nil
		}
		return err
	}
	first, last := Range{part.From, part.From + sectorSize}, Range{end - sectorSize, end}
	err = try(first)
	if errors.Is(err, syscall.EINVAL) { // the device's sectors are whole blocks
		err = try(part)
		return data, bad, err
	}
	if err == nil && last.From > first.From {
		err = try(last)
	}
	// Most disks only emulate small sectors. If both ends of a block fail, six more attempts would be in vain.
	wholeBlock := part.To-part.From == blockSize
	if wholeBlock && bad.Overlaps(first.From, first.To) && bad.Overlaps(last.From, last.To) {
		return data, Ranges{part}, err
	}
	for pos := first.To; pos < last.From && err == nil; pos += sectorSize {
		err = try(Range{pos, pos + sectorSize})
	}
	return data, bad, err
}

// read fills b, or as much of it as a file of the given size holds.
func (f *file) read(b []byte, at, size int64) (int, error) {
	n, err := f.File.ReadAt(b, at)
	if at+int64(n) >= size {
		err = nil // ReadAt continues after a short read, at a position that is not aligned
	}
	return n, err
}

// buffer returns memory for r that is aligned for direct I/O. It is valid until the next call.
func (f *file) buffer(r Range) []byte {
	n := int(r.To - r.From)
	if len(f.buf) < n {
		b := make([]byte, n+blockSize)
		skip := int(-uintptr(unsafe.Pointer(&b[0])) % blockSize)
		f.buf = b[skip : skip+n]
	}
	return f.buf[:n]
}
