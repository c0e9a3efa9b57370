package partitionlog

import (
	"errors"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/destroy"
	"github.com/naradctl/naradctl-plane/internal/extension"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

var (
	_ extension.OldCopyReader = (*Store)(nil)
	_ destroy.Restager        = (*Store)(nil)
)

// oldSegment implements store.ReadFile.
type oldSegment struct {
	vfs.File
	size int64
}

func (f oldSegment) Size() int64 { return f.size }

// OpenOldFile implements extension.OldCopyReader.
func (s *Store) OpenOldFile(p cluster.PartitionID, id store.Identity, name string) (store.ReadFile, error) {
	if _, ok := parseSegmentName(name); !ok {
		return nil, cluster.Invalid("name", "%q is not a segment", name)
	}
	path := s.fs.PathJoin(s.quarantineDir(p, id), name)
	info, err := s.fs.Stat(path)
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() {
		return nil, errors.New(path + " is not a regular file")
	}
	f, err := s.fs.Open(path)
	if err != nil {
		return nil, err
	}
	return oldSegment{f, info.Size()}, nil
}

// MovesWarm implements extension.OldCopyReader.
func (s *Store) MovesWarm() bool { return false }

// Restage implements destroy.Restager. Stage later scans the segments, and removes all other files.
func (s *Store) Restage(p cluster.PartitionID, from, to cluster.MoveID) error {
	ps := s.locked(p)
	defer ps.opMu.Unlock()
	old := ps.view.staged[from]
	if old == nil || ps.isStaging(from) || ps.view.staged[to] != nil {
		return errors.ErrUnsupported
	}
	moved, err := s.move(s.stagingDir(p, from), s.stagingDir(p, to))
	if moved {
		next := &copyMeta{identity: store.Identity(to)}
		next.bytes.Store(old.bytes.Load())
		ps.view.Lock()
		defer ps.view.Unlock()
		ps.view.staged[to] = next
		delete(ps.view.staged, from)
	}
	return err
}
