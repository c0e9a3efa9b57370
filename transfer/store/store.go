// Package store defines [PartitionStore], the interface through which moves access a node's data. Package storetest
// is its conformance suite.
//
// A store keeps one directory per copy of a partition, in one of three places:
//
//   - active: served when open, or pending its flip;
//   - staged: the data of a running or ended move;
//   - quarantined: never served, and retained until it is salvaged or deleted.
//
// A partition that was never written may have no files, and moves like any other.
//
// A copy's identity is the move that created the copy, or the topic's ID after the initial placement. Deletions and
// renames name the identity, and therefore cannot affect a later copy in the same place.
//
// Unless documented otherwise, changes are fsynced when a method returns nil, and methods are safe for concurrent use.
package store

import (
	"context"
	"io"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// BlockSize is the length of a digest block in bytes.
const BlockSize = 1 << 20

// File is a manifest's entry for one file.
type File struct {
	// Name is a plain name without separators.
	Name string
	// Identity changes when the file is replaced by a new one with the same name.
	Identity string
	// Size is the synced length.
	Size cluster.Bytes
	// BaseOffset is the first offset that the file holds.
	BaseOffset cluster.Offset
	// Sealed files never change.
	Sealed bool
	// Blocks are the XXH3-64 digests of each block of BlockSize; the last covers up to Size.
	Blocks []uint64
	// LastRecordTime is the newest record's time in Unix milliseconds; zero without records.
	LastRecordTime int64
	// Holes lists the unallocated ranges in ascending order. It may be incomplete.
	Holes []Hole `json:"-"`
}

// GroupOffset is a consumer group's committed offset.
type GroupOffset struct {
	Group  string
	Offset cluster.Offset
}

// GroupProgress is a consumer group's state in addition to its committed offset.
type GroupProgress struct {
	Group string
	// Acked holds the records above the committed offset that the group has already acknowledged. They are not
	// delivered again.
	Acked cluster.OffsetRanges
	// Idle is how long the group has been unused, counting only the time in which the partition was served.
	Idle time.Duration
}

// Manifest lists everything that belongs to a partition. Files are ordered by BaseOffset, groups by name.
type Manifest struct {
	Files    []File
	LEO      cluster.Offset // exclusive
	HWM      cluster.Offset // exclusive, at most LEO
	LogStart cluster.Offset
	// Groups may also hold the store's internal entries. Their names start with "/", which clients cannot use.
	Groups []GroupOffset
	// Progress is optional for each group, and a store may drop the field. A group without progress resumes at the
	// committed offset.
	Progress []GroupProgress
	// Pause estimates how long clients would wait if the partition were frozen now, including the time to re-read its
	// files and open it on another node. Zero means a few milliseconds, or unknown.
	Pause time.Duration
	// Tree is set by a source whose partition is a directory tree.
	Tree *Tree
	// Replication is set instead of Files in a warm move.
	Replication *Replication
}

// Bytes is the sum of the files' sizes, excluding holes.
func (m Manifest) Bytes() cluster.Bytes {
	var n cluster.Bytes
	for _, f := range m.Files {
		n += f.DataFrom(0)
	}
	return n
}

// FreezeToken identifies a freeze.
type FreezeToken struct {
	MoveID  cluster.MoveID
	Handoff cluster.Handoff
}

// Identity identifies a copy of a partition. It is the MoveID that brought the copy, or the TopicID after the initial
// placement. Both are revisions, so they never collide for one partition.
type Identity uint64

// Place is the location of a copy: active, staged or quarantined.
type Place uint8

const (
	Active Place = iota + 1
	Staged
	Quarantined
)

func (p Place) String() string {
	switch p {
	case Active:
		return "active"
	case Staged:
		return "staged"
	case Quarantined:
		return "quarantined"
	}
	return "unknown"
}

// Pending marks an installed copy whose flip is not yet known to be committed.
type Pending struct {
	MoveID  cluster.MoveID
	Handoff cluster.Handoff
}

// Copy describes one copy of a partition.
type Copy struct {
	Partition cluster.PartitionID
	Place     Place
	Identity  Identity
	// Pending is set while the copy waits for its flip.
	Pending *Pending
	// Unchecked means that a pending copy is not known to have passed the checks of Staging.Install, because a restart
	// may have interrupted them.
	Unchecked bool
	// Open means that the copy is being served.
	Open bool
	// Ended means that the service of an open copy has exited unexpectedly. PartitionStore.Open restarts it.
	Ended bool
	// Resumable means that a service has run on this active copy, which has not been frozen, stranded, released or
	// replaced since. Only such a service may be started without the controllers.
	Resumable bool
	// Yielded means that the service of an active copy was stopped for a newer owner while no controller answered.
	Yielded bool
	// Released means that the store no longer manages the service of an active copy. Quarantining or deleting the copy
	// only forgets it.
	Released bool
	// Stranded is set on an active copy that was stopped after a failed start. See Recovery.
	Stranded *Stranding
	// Rescued explains why a quarantined copy may hold writes that the owner lacks. See Volatile.
	Rescued string
	// AdoptedAs is the partition's name if its data was adopted. Deleting the topic only quarantines such a copy.
	AdoptedAs string
	// PathReused means that a later copy was put at the path of this old one. Enclosed means that the old copy is
	// inside the directory in which the later one is served, and should be deleted as early as possible.
	PathReused, Enclosed bool
	// Bytes is the total size of the copy's files.
	Bytes cluster.Bytes
	// HWM is an open copy's high watermark. A store may report zero, at the cost of the agent not detecting a
	// rolled-back disk.
	HWM cluster.Offset
}

// ReadFile reads a file of an active copy, up to the length that was synced when it was opened. It stays
// readable when retention removes the file.
type ReadFile interface {
	io.ReaderAt
	io.Closer
	// Size is the synced length at the time of opening.
	Size() int64
}

// Record is one record of a log.
type Record struct {
	Offset cluster.Offset
	// Time in Unix milliseconds.
	Time  int64
	Key   []byte
	Value []byte
}

// PartitionStore is the interface that a data plane implements to make its partitions movable.
type PartitionStore interface {
	// Copies lists all copies, sorted by partition, place and identity.
	Copies() ([]Copy, error)
	// Create creates an empty active copy without opening it. It succeeds if that copy already exists, and fails if the
	// active copy has another identity.
	Create(p cluster.PartitionID, id Identity) error
	// Open recovers the active copy and serves appends and reads at the assignment's epoch. It fails if there is no
	// active copy or if it is pending. On an open copy it only updates the epoch.
	Open(p cluster.PartitionID, epoch cluster.Epoch) error
	// OpenFrozen is like Open, but the copy starts out frozen with token, so that no append can slip in. It is used
	// after a restart during a freeze (I7).
	OpenFrozen(p cluster.PartitionID, epoch cluster.Epoch, token FreezeToken) error
	// Close stops serving: waiting appends fail with NOT_OWNER, and readers and files are closed. Closing a copy that
	// is not open succeeds.
	Close(p cluster.PartitionID) error

	// SetOutbound sets whether the copy has an outbound marker. While it has one, an append is acknowledged only if the
	// lease is still valid after the sync (I10). The store receives the LeaseCheck when it is constructed.
	SetOutbound(p cluster.PartitionID, outbound bool)
	// Manifest describes the synced part of the active copy. It may omit the digests (nil Blocks) of files that known
	// lists with the same identity and size.
	Manifest(p cluster.PartitionID, known []File) (Manifest, error)
	// OpenFile opens a file of the active copy for reading.
	OpenFile(p cluster.PartitionID, name string) (ReadFile, error)
	// Freeze makes appends fail with FROZEN, waits under the write lock for the one in progress, and syncs. From then
	// on only the manifest's committed offsets may change. Freezing again with the same token succeeds, and a later
	// token replaces an earlier one.
	Freeze(ctx context.Context, p cluster.PartitionID, token FreezeToken) error
	// Thaw accepts appends again. With any token other than the current one it does nothing and succeeds.
	Thaw(p cluster.PartitionID, token FreezeToken) error
	// Frozen returns the current token, or nil if the copy is not frozen.
	Frozen(p cluster.PartitionID) *FreezeToken

	// Stage opens or creates a move's staging directory and recovers its contents from disk: it truncates bytes after
	// the last complete frame and recomputes the digests.
	Stage(ctx context.Context, p cluster.PartitionID, move cluster.MoveID) (Staging, error)
	// Rollback moves an installed, pending copy back to the staging directory, where the data can be reused. An already
	// staged copy is not an error. Rollback refuses a copy that belongs to another move or is not pending.
	Rollback(p cluster.PartitionID, move cluster.MoveID) error
	// ConfirmFlip removes the pending marker of the move's copy. It succeeds if the marker is already gone.
	ConfirmFlip(p cluster.PartitionID, move cluster.MoveID) error
	// DropStaging removes a move's staging directory. The caller must have confirmed by a linearizable read that it is
	// no longer needed (I9).
	DropStaging(p cluster.PartitionID, move cluster.MoveID) error

	// Quarantine closes the active copy with the given identity and quarantines it. It succeeds if that copy is already
	// quarantined, and refuses an active copy with another identity.
	Quarantine(p cluster.PartitionID, id Identity) error
	// ReadQuarantined calls fn for every record in a complete frame, starting at from and including the hidden tail. It
	// stops at fn's first error.
	ReadQuarantined(p cluster.PartitionID, id Identity, from cluster.Offset, fn func(Record) error) error
	// QuarantinedManifest describes a quarantined copy, so that salvage can find where it differs from the owner's.
	QuarantinedManifest(p cluster.PartitionID, id Identity) (Manifest, error)
	// Delete removes a copy. The caller must have confirmed by a linearizable read that it is no longer needed (I9).
	// Delete succeeds if the copy does not exist, and refuses an active copy with another identity.
	Delete(p cluster.PartitionID, place Place, id Identity) error
}

// Staging is an exclusive handle on a move's staging directory, until Close. Write, Truncate, SyncAndCompare, Yields
// and File may run concurrently for different files, but not concurrently with other methods.
type Staging interface {
	// Files lists the staged files with their sizes and digests, which are computed from disk or while writing.
	Files() []File
	// File returns one entry of Files, or false if the file is not staged.
	File(name string) (File, bool)
	// Write appends data to a file, creating it if necessary. off must equal the file's size. Frames are checked as
	// they arrive: a bad one is discarded, and the CORRUPT error names its file and offset. Write does not sync.
	Write(name string, off int64, data []byte) error
	// Hurry sets whether clients are waiting for the copy, as during a freeze. It is initially off, and copying then
	// yields CPU and disk to clients where possible. Finalize and FinalizeForced always hurry.
	Hurry(on bool)
	// Yields reports whether copying currently yields CPU and disk to clients. It may be called at any time.
	Yields() bool
	// Truncate shortens a file to size, which may be zero.
	Truncate(name string, size int64) error
	// Remove removes a file that the source no longer lists.
	Remove(name string) error
	// SyncAndCompare syncs and rereads a file, and returns CORRUPT if the digests differ from want.
	SyncAndCompare(ctx context.Context, want File) error
	// Finalize writes m's HWM, log start and committed offsets, and syncs all files and directories. It then verifies
	// that the copy has exactly m's files and digests, and a log that covers [LogStart, LEO) and ends at LEO. Data that
	// SyncAndCompare verified and that has not changed since is not read again. Finalize returns the number of bytes
	// read, or a CORRUPT error that names the difference.
	Finalize(ctx context.Context, m Manifest) (read cluster.Bytes, err error)
	// FinalizeForced is Finalize for a forced promotion. It truncates the copy after its last complete contiguous
	// frame, verifies it, sets the HWM to the LEO, clamps the committed offsets and returns the LEO.
	FinalizeForced(ctx context.Context, m Manifest) (leo cluster.Offset, err error)
	// Install makes the staged copy the active one, with a pending marker, by renaming its directory and syncing the
	// parent. It also closes the Staging. If an active copy with another identity exists, the error names it.
	Install(pending Pending) error
	// Close releases the directory without deleting it.
	Close() error
}

// Patching is an optional interface of a Staging whose files may change at any offset. It lets a move copy only the
// blocks that differ, instead of everything from the first difference on.
type Patching interface {
	Staging
	// Patch overwrites staged bytes of a file. The patches of one block arrive in order, and the block's digest must be
	// correct after the last of them. Patch does not sync, and has the same concurrency rules as Write.
	Patch(name string, off int64, data []byte) error
}

// Restoring is an optional interface of a PartitionStore that can create a copy from existing files on the host.
type Restoring interface {
	PartitionStore
	// CreateAt is like Create, but uses the files in directory in place.
	CreateAt(p cluster.PartitionID, id Identity, directory string) error
}

// Located is an optional interface of a PartitionStore that can tell operators where its copies are.
type Located interface {
	PartitionStore
	// Where returns the directory that holds the files of a copy listed by Copies.
	Where(c Copy) string
}

// Opening is an optional interface of a Staging whose Install checks the copy by opening it, which can be slow. Without
// it, the source would consider the destination stuck and end the freeze.
type Opening interface {
	Staging
	// Patience returns how long Install may take before it counts as stuck.
	Patience() time.Duration
}

// LeaseCheck reports whether the node's lease is valid now, by a clock that keeps running during a suspend. It is
// called between an append's sync and its acknowledgement.
type LeaseCheck func() bool

// Clock returns the current time. It is used only for the age of records.
type Clock func() time.Time
