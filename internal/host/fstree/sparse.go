package fstree

import (
	"errors"
	"iter"

	"golang.org/x/sys/unix"
)

// Holes yields the start and exclusive end of each hole below size, shrunk to multiples of align. It yields nothing if
// the file system cannot report holes, which is safe: callers then read the zeros.
func Holes(f Descriptor, size, align int64) iter.Seq2[int64, int64] {
	return func(yield func(from, to int64) bool) {
		for at := int64(0); at+align <= size; {
			hole, err := unix.Seek(int(f.Fd()), at, unix.SEEK_HOLE)
			if err != nil || hole >= size {
				return
			}
			data, err := unix.Seek(int(f.Fd()), hole, unix.SEEK_DATA)
			if errors.Is(err, unix.ENXIO) {
				data, err = unix.Seek(int(f.Fd()), 0, unix.SEEK_END)
			}
			if err != nil {
				return
			}
			from := (hole + align - 1) / align * align
			to := min(data, size) / align * align
			if from < to && !yield(from, to) {
				return
			}
			at = max(at, to) + align
		}
	}
}
