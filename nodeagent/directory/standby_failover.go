package directory

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/destroy"
	"github.com/naradctl/naradctl-plane/internal/host/atomicfile"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// An operator may replace a partition whose source is lost with the standby of its move. The assignment then names the
// path that the move would have served, and the standby becomes the partition's copy at that path.

// readyName marks a standby that has had all of its source's data. The marker stays until a file move reuses the copy.
// The marker's modification time is when the standby was last seen following the source, and its contents are any
// permanent differences that a comparison with the source has found.
const readyName = "standby-ready"

func markReady(dir string) error {
	path, now := filepath.Join(dir, readyName), time.Now()
	if err := os.Chtimes(path, now, now); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return atomicfile.ReplaceState(path, nil)
}

// markDefective adds permanent differences to the marker of a standby that has been ready.
func markDefective(dir, differences string) error {
	path := filepath.Join(dir, readyName)
	if known, err := os.ReadFile(path); err != nil || string(known) == differences {
		return err
	}
	return atomicfile.ReplaceState(path, []byte(differences))
}

// StandbyDefects implements extension.DirectoryStore.
func (s *Store) StandbyDefects(partition string, move cluster.MoveID) (string, error) {
	for _, ps := range s.allPartitions() {
		if name, _ := s.opts.Name(ps.p); name == partition && ps.at(staged(move)) != nil {
			differences, err := os.ReadFile(s.readyPath(ps, staged(move)))
			return string(differences), err
		}
	}
	return "", nil
}

func unmarkReady(dir string) error {
	return destroy.RemoveAll(filepath.Join(dir, readyName), ownMetadata)
}

// HasReadyStandby reports whether the standby of a move has been ready.
func (s *Store) HasReadyStandby(p cluster.PartitionID, move cluster.MoveID) bool {
	ps := s.stateOf(p)
	return ps.at(staged(move)) != nil && !s.lastReady(ps, staged(move)).IsZero()
}

func (s *Store) readyPath(ps *partitionState, where copyLocation) string {
	if ps.holdsStandby(where) {
		where = activeLocation
	}
	return filepath.Join(s.root.dir(ps.p, where), readyName)
}

// lastReady returns the time of a copy's readyName, or zero.
func (s *Store) lastReady(ps *partitionState, where copyLocation) time.Time {
	info, err := os.Stat(s.readyPath(ps, where))
	if err != nil {
		return time.Time{}
	}
	return info.ModTime()
}

// latestStandby returns the newest standby that has been ready and can be served at its move's path, and that path. The
// caller holds ps.opMu.
func (s *Store) latestStandby(ps *partitionState) (move cluster.MoveID, path string) {
	for where, c := range ps.snapshot() {
		id, at := cluster.MoveID(where.id), ps.files(c.record)
		var intact bool
		switch reservation := ps.reservation(id); {
		case where.place == store.Staged:
			intact = reservation == nil || !s.takeovers.takenOver(ps, reservation)
		case where.place == store.Quarantined && c.Rescued != "":
			intact = c.Adopted == "" || !c.Shared && !at.inPlace() && exists(at.away)
		}
		if intact && id > move && !s.lastReady(ps, where).IsZero() {
			move, path = id, at.data
		}
	}
	return move, path
}

// FindStandby returns the path at which CreateAt would serve the partition's standby, the standby's move, and when the
// standby last followed the source. It modifies nothing. A quarantined standby is not found: its partition has been
// replaced since.
func (s *Store) FindStandby(partition string) (path string, move cluster.MoveID, followed time.Time, err error) {
	for _, ps := range s.allPartitions() {
		if name, _ := s.opts.Name(ps.p); name != partition {
			continue
		}
		ps.opMu.Lock()
		move, path = s.latestStandby(ps)
		followed = s.lastReady(ps, staged(move))
		ps.opMu.Unlock()
		if path != "" && !followed.IsZero() {
			return path, move, followed, nil
		}
	}
	return "", 0, followed, blocked("this node has no complete standby of the current %s: use --dir with a backup, "+
		"or with a copy that %q lists", partition, cmdline.PartitionCopies)
}

// promoteStandby makes a move's standby the active copy with the given identity. It is promoted when it is opened. If
// the agent stops halfway, the copy is quarantined again and the call is repeated. The caller holds ps.opMu.
func (s *Store) promoteStandby(ps *partitionState, move cluster.MoveID, id store.Identity) error {
	if err := s.rescueStaged(ps, move, "its source was lost"); err != nil {
		return err
	}
	retained := copyLocation{store.Quarantined, store.Identity(move)}
	c := ps.at(retained)
	if c == nil {
		return fmt.Errorf("the standby of move %d is gone", move)
	}
	dir := ps.activeDir()
	if err := s.root.discardIncomplete(dir); err != nil {
		return err
	}
	if err := rename(s.root.dir(ps.p, retained), dir); err != nil {
		return err
	}
	ps.relocate(retained, activeLocation, c)
	next := record{
		Identity: id, Name: c.Name, Adopted: c.Adopted, AwaySuffix: c.AwaySuffix, TopicAdopted: c.TopicAdopted,
	}
	if err := ps.createRecord(next); err != nil {
		return err
	}
	return errors.Join(unmarkReady(dir), syncDir(dir))
}
