package directory

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/host/atomicfile"
	"github.com/naradctl/naradctl-plane/internal/host/fstree"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

const (
	recordName = "copy.json"
	dataName   = "data"
	awayName   = "away"
	dirMode    = 0o711 // a service that runs as another user must be able to reach its files
)

// record is a copy's durable metadata, stored in the file recordName. It holds what the agent must know after a restart
// before it starts, moves or deletes the copy. A value of this type is a snapshot, which any code may read. The active
// copy's record changes only through partitionState.update and updateLater.
type record struct {
	Identity store.Identity `json:"identity"`
	// Name is the partition's name as passed to the driver: "topic/index".
	Name string `json:"name,omitempty"`
	// Pending is set while the copy waits for its flip.
	Pending *store.Pending `json:"pending,omitempty"`
	// Unchecked means that the copy was loaded as pending, without the mark of a passed check.
	Unchecked bool `json:"-"`
	// Unopened is set until the copy is first opened. Only then may its directory be empty.
	Unopened bool `json:"fresh,omitempty"`
	// Frozen is set before the driver is asked to freeze, and cleared when the partition is served again.
	Frozen bool `json:"frozen,omitempty"`
	// Position is the position that the driver returned from the freeze.
	Position uint64 `json:"position,omitempty"`
	// Adopted is the path of an adopted directory, which holds the files. It is empty if the files are next to the
	// record.
	Adopted string `json:"adopted,omitempty"`
	// AwaySuffix ends the fenced name of an adopted directory. See awaySuffix.
	AwaySuffix string `json:"away_suffix,omitempty"`
	// Shared marks a quarantined copy whose path a later copy has taken. Inside means that the path is a mount point,
	// which still contains the quarantined files.
	Shared bool `json:"shared,omitempty"`
	Inside bool `json:"inside,omitempty"`
	// TopicAdopted marks a copy that descends from an adopted directory. Deleting the topic does not delete it.
	TopicAdopted bool `json:"topic_adopted,omitempty"`
	// Stranded is set while the service stays stopped after a failed start. Such a copy is also Frozen.
	Stranded *store.Stranding `json:"stranded,omitempty"`
	// Released is set once the store no longer manages the copy. The record is removed when the topic is deleted.
	Released bool `json:"released,omitempty"`
	// YieldedTo is the newer owner for which the service was stopped while no controller answered. It is cleared when
	// the partition is served again.
	YieldedTo cluster.NodeID `json:"yielded_to,omitempty"`
	// Opening is roughly how long the driver took to open the copy, in whole seconds.
	Opening time.Duration `json:"opening,omitempty"`
	// Replicating is the warm move for which the driver may have changed the source. It is zero once that is undone.
	Replicating cluster.MoveID `json:"replicating,omitempty"`
	// LostWrites is the latest move during whose freeze the service exited with writes that were only in its memory.
	LostWrites cluster.MoveID `json:"lost_writes,omitempty"`
	// Emptied is the inode of the copy's directory if its files were deleted under the service. See emptied.
	Emptied uint64 `json:"emptied,omitempty"`
	// RunsEmpty means that the service has emptied its directory before, or arrived without files. See newlyEmpty.
	RunsEmpty bool `json:"runs_empty,omitempty"`
	// Chosen marks an old copy that an operator has named as its partition's replacement. See followChosen.
	Chosen bool `json:"chosen,omitempty"`
	// Checking is a backup that an external driver may have loaded under the partition's name. See finishCheck.
	Checking string `json:"checking,omitempty"`
	// Files identifies the files that the service was last seen on. It is nil until the copy is first served.
	Files *fingerprint `json:"files,omitempty"`
	// Machine identifies the operating system on which the files last matched Files. It is empty if unknown.
	Machine string `json:"machine,omitempty"`
	// ReplacedAt is the Unix time at which other files were accepted as the copy's, until that is recorded as an event.
	ReplacedAt int64 `json:"replaced_at,omitempty"`
	// Unreadable is the relative path of a file that a move could not read, until a move has read it. See failedRead.
	Unreadable fstree.Name `json:"unreadable,omitempty"`
	// LastMove is the latest move that has read the copy.
	LastMove cluster.MoveID `json:"last_move,omitempty"`
	// DownMove is the move that an operator started while the service was down, until it runs again. See
	// lifecycle_down.go.
	DownMove cluster.MoveID `json:"down_move,omitempty"`
	// RanIn is another directory in which the database has run since it last ran on this copy. See relocation.go.
	RanIn string `json:"ran_in,omitempty"`
	// Untried means that Files describes a replacement on which the service has not started yet.
	Untried bool `json:"untried,omitempty"`
	// Replaced is the latest move that read or delivered the partition's files before others took their place, here or
	// on an earlier owner. The copies of that move and of earlier ones may hold data that this copy lacks.
	Replaced cluster.MoveID `json:"replaced,omitempty"`
	// Rescued says why the copy of an ended move is retained. See Store.Rescue.
	Rescued string `json:"rescued,omitempty"`
	// Fallback names a move that has to copy files although the driver offers replication.
	Fallback *fallback `json:"fallback,omitempty"`
	// StopWarning is the driver's warning about the latest freeze, here or on the source that the copy came from.
	StopWarning string `json:"stop_warning,omitempty"`
	// Arrival says what the move that brought the copy has recorded for its audit.
	Arrival arrivalKind `json:"arrival,omitempty"`
}

// makeDir creates a directory that services can traverse, regardless of the agent's umask.
func makeDir(dir string) error {
	if err := os.MkdirAll(dir, dirMode); err != nil {
		return err
	}
	return os.Chmod(dir, dirMode)
}

func readRecord(dir string) (record, error) {
	var r record
	text, err := os.ReadFile(filepath.Join(dir, recordName))
	if err != nil {
		return r, err
	}
	if err := json.Unmarshal(text, &r); err != nil {
		return r, fmt.Errorf("%s: %w", filepath.Join(dir, recordName), err)
	}
	return r, nil
}

// write atomically replaces the record in dir.
func (r record) write(dir string) error {
	text, err := json.Marshal(r)
	if err != nil {
		return err
	}
	return atomicfile.ReplaceState(filepath.Join(dir, recordName), text)
}

func syncDir(dir string) error { return atomicfile.SyncDir(dir) }

// rename moves a directory and syncs both parents. It is idempotent.
func rename(from, to string) error {
	if err := os.Rename(from, to); err != nil {
		if _, there := os.Lstat(to); !errors.Is(err, fs.ErrNotExist) || there != nil {
			return err
		}
	}
	return errors.Join(syncDir(filepath.Dir(from)), syncDir(filepath.Dir(to)))
}
