package partitionlog

import (
	"errors"
	"fmt"
	"slices"
	"syscall"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

const (
	activeName     = "partitions"
	stagingName    = "staging"
	quarantineName = "quarantine"
	trashName      = "trash"
)

// load creates the store's directories, starts emptying the trash and registers the copies on disk.
func (s *Store) load() error {
	for _, place := range []string{activeName, stagingName, quarantineName, trashName} {
		if err := s.makeDir(s.fs.PathJoin(s.opts.Dir, place)); err != nil {
			return err
		}
	}
	if err := s.loadTrash(); err != nil {
		return err
	}
	if err := s.walk(activeName, s.loadActive); err != nil {
		return err
	}
	if err := s.walk(stagingName, s.loadStaged); err != nil {
		return err
	}
	return s.walk(quarantineName, s.loadQuarantined)
}

// walk calls fn with every partition directory of a place.
func (s *Store) walk(place string, fn func(ps *partitionState, dir string) error) error {
	root := s.fs.PathJoin(s.opts.Dir, place)
	topics, err := list(s.fs, root)
	if err != nil {
		return err
	}
	for _, t := range topics {
		topic, ok := parseDirNumber(t)
		if !ok {
			continue
		}
		dir := s.fs.PathJoin(root, t)
		indexes, err := list(s.fs, dir)
		if err != nil {
			return err
		}
		for _, i := range indexes {
			n, ok := parseDirNumber(i)
			if !ok || n > 1<<32-1 {
				continue
			}
			p := cluster.PartitionID{Topic: cluster.TopicID(topic), Index: uint32(n)}
			if err := fn(s.stateOf(p), s.fs.PathJoin(dir, i)); err != nil {
				return fmt.Errorf("load partition %s: %w", p, err)
			}
		}
	}
	return nil
}

// meta describes the copy in dir, and lists its segments. It sets damaged if the state file is unreadable.
func (s *Store) meta(dir string) (*copyMeta, []dirFile, error) {
	segs, pending, err := readDir(s.fs, dir)
	if err != nil {
		return nil, nil, err
	}
	m := &copyMeta{pending: pending}
	for _, f := range segs {
		m.bytes.Add(f.size)
	}
	st, err := readState(s.reads, dir)
	if err != nil {
		m.damaged = err
	} else {
		m.identity = st.Identity
	}
	return m, segs, nil
}

func (s *Store) loadActive(ps *partitionState, dir string) error {
	m, segs, err := s.meta(dir)
	if err != nil {
		// Only this partition stays closed. Invariant I9: it has a copy, so none is created in its place.
		ps.view.active = &copyMeta{damaged: err, unlisted: true}
		return nil
	}
	if m.damaged != nil && !errors.Is(m.damaged, syscall.EIO) && len(segs) == 0 && m.pending == nil {
		return nil // left over from an interrupted Create
	}
	ps.view.active = m
	return nil
}

func (s *Store) loadStaged(ps *partitionState, dir string) error {
	return s.eachCopy(ps, dir, func(id uint64, m *copyMeta) {
		m.damaged = nil
		ps.view.staged[cluster.MoveID(id)] = m
	})
}

func (s *Store) loadQuarantined(ps *partitionState, dir string) error {
	return s.eachCopy(ps, dir, func(id uint64, m *copyMeta) { ps.view.quarantined[store.Identity(id)] = m })
}

// eachCopy calls fn for every copy in dir, whose directories are named by their identity.
func (s *Store) eachCopy(ps *partitionState, dir string, fn func(id uint64, m *copyMeta)) error {
	names, err := list(s.fs, dir)
	if err != nil {
		return err
	}
	for _, n := range names {
		id, ok := parseDirNumber(n)
		if !ok {
			continue
		}
		path := s.fs.PathJoin(dir, n)
		if twin, err := s.removeTwin(ps, path, store.Identity(id)); err != nil {
			return err
		} else if twin {
			continue
		}
		m, _, err := s.meta(path)
		if err != nil {
			return err
		}
		m.identity, m.pending = store.Identity(id), nil
		fn(id, m)
	}
	return nil
}

// removeTwin cleans up after a power failure during a rename, which can leave the same copy both in the active place
// and at path. The active copy stays: a rename into the active place is then complete, and a rename in the other
// direction is repeated. A staging directory that was created for an already installed move also matches, but is empty
// and safe to remove.
//
// Invariant I9: an equal identity alone proves no twin. An operator may have restored an older backup of the same copy.
func (s *Store) removeTwin(ps *partitionState, path string, id store.Identity) (bool, error) {
	m := ps.view.active
	if m == nil || m.damaged != nil || m.identity != id {
		return false, nil
	}
	active, _, activeErr := readDir(s.fs, s.activeDir(ps.p))
	twin, _, err := readDir(s.fs, path)
	if err := errors.Join(activeErr, err); err != nil {
		return false, err
	}
	quarantined := path == s.quarantineDir(ps.p, id)
	if quarantined && slices.ContainsFunc(twin, func(f dirFile) bool { return !slices.Contains(active, f) }) {
		return false, nil
	}
	_, err = s.remove(path, renameTwin)
	return true, err
}
