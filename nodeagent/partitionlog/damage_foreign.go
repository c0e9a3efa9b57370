package partitionlog

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
)

// Frames do not name their partition, and every partition uses the same file names. A segment that an operator copied
// from the wrong directory therefore has valid checksums, and only what the log remembers of its own files reveals it.

// contradicts reports whether a file's intact records cannot be those that were written to the segment.
func (s *survey) contradicts(x extent) bool {
	if !x.hasNewest {
		return false
	}
	complete := s.records == uint64(x.end-x.base)
	return s.newest > x.newest || complete && s.newest != x.newest
}

// foreignSurvey makes all records of a segment unreadable.
func foreignSurvey(x extent, size int64) *survey {
	d := Damage{File: x.path, From: x.base, To: x.end, Cause: "the file holds the records of another partition"}
	return &survey{damage: []Damage{d}, size: size, next: x.end, foreign: true}
}

// removeStrays moves files that are named like a segment, but after an offset in the middle of another one, to the
// damaged directory. Taken for a segment, such a file would hide the intact records from that offset on.
func (l *Log) removeStrays(st *state, files []dirFile) ([]dirFile, error) {
	var remaining []dirFile
	for _, f := range files {
		if !l.isStray(st, f) {
			remaining = append(remaining, f)
			continue
		}
		fs := l.store.fs
		to, err := l.store.retainedPath(l.p, f.name)
		if err == nil {
			err = fs.Rename(l.path(f.name), to)
		}
		if err == nil {
			err = errors.Join(syncDir(fs, fs.PathDir(to)), syncDir(fs, l.dir))
		}
		if err != nil {
			return nil, fmt.Errorf("move %s out of the partition: %w", l.path(f.name), err)
		}
		l.store.opts.Damaged(l.p, fmt.Errorf("%s is not a segment of this partition and was moved to %s", f.name, to))
	}
	return remaining, nil
}

// isStray reports whether f is unlisted, and the synced part of the listed segment before it holds f's first offset.
func (l *Log) isStray(st *state, f dirFile) bool {
	i, listed := slices.BinarySearchFunc(st.Segments, f, func(g segmentState, f dirFile) int {
		return cmp.Compare(g.Base, f.base)
	})
	if listed || i == 0 {
		return false
	}
	before := st.Segments[i-1]
	s, err := scan(context.Background(), l.store.reads, l.path(segmentName(before.Base)), before.Base, before.Size)
	return err == nil && s.chk.next > f.base // recovery reports a segment that cannot be read
}
