// Package store defines [PartitionStore], the interface through which moves access a node's data. Package storetest
// is its conformance suite.
//
// A store keeps one directory per copy of a partition, in one of three places:
//
//   - active: served when open, or pending its flip;
//   - staged: the data of a running or ended move;
//   - quarantined: never served, and kept until it is salvaged or deleted.
//
// A partition that was never written may have no files, and moves like any other.
//
// A copy's identity is the move that brought it, or the topic's ID after the initial placement. Deletions and renames
// name the identity, so that they cannot affect a later copy in the same place.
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

// File is one file of a copy as a manifest lists it.
type File struct {
	// Name is a plain name without separators.
	Name string
	// Identity differs when a file of the same name was made anew.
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

// GroupProgress is what a consumer group has besides its committed offset.
type GroupProgress struct {
	Group string
	// Acked are the records above the committed offset that the group has acknowledged already. They are not delivered
	// again.
	Acked cluster.OffsetRanges
	// Idle is for how long nobody had used the group while the partition was served.
	Idle time.Duration
}

// Manifest lists everything that belongs to a partition. Files are ordered by BaseOffset, groups by name.
type Manifest struct {
	Files    []File
	LEO      cluster.Offset // exclusive
	HWM      cluster.Offset // exclusive, at most LEO
	LogStart cluster.Offset
	// Groups may also hold what a store notes for itself, under names that begin with "/", which no client can give.
	Groups []GroupOffset
	// Progress has some of the groups, or none: a store need not keep it. Without it a group goes on at its committed
	// offset.
	Progress []GroupProgress
	// Pause is about how long clients would wait if the partition were frozen now: until its files are read again and
	// it is open elsewhere. Zero is some milliseconds, or not known.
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

// FreezeToken names the freeze.
type FreezeToken struct {
	MoveID  cluster.MoveID
	Handoff cluster.Handoff
}

// Identity names a copy: the MoveID that brought it, or the TopicID after an initial placement. Both are
// revisions, so they never collide for one partition.
type Identity uint64

// Place says where a copy is.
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

// Pending is the pending-flip marker of an installed copy whose flip is not known to be committed.
type Pending struct {
	MoveID  cluster.MoveID
	Handoff cluster.Handoff
}

// Copy describes one directory.
type Copy struct {
	Partition cluster.PartitionID
	Place     Place
	Identity  Identity
	// Pending is set while the copy waits for its flip.
	Pending *Pending
	// Open says that the copy is being served.
	Open bool
	// Ended says that what served an open copy has ended by itself. Open has it started again.
	Ended bool
	// Stranded is set on an active copy that was stopped after a failed start. See Recovery.
	Stranded *Stranding
	// AdoptedAs is the partition's name if its data was adopted. Deleting the topic only quarantines such a copy.
	AdoptedAs string
	// Bytes is what its files hold.
	Bytes cluster.Bytes
	// HWM is an open copy's high watermark; a store that does not say it leaves it zero, and is not told when its disk
	// was set back.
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

// Record is a record of a log.
type Record struct {
	Offset cluster.Offset
	// Time in Unix milliseconds.
	Time  int64
	Key   []byte
	Value []byte
}

// PartitionStore is what a data plane must offer to be moved.
type PartitionStore interface {
	// Copies lists every directory, ordered by partition, place, identity.
	Copies() ([]Copy, error)
	// Create makes an empty active copy with an identity, not open. It succeeds when that very copy is
	// there; a copy of another identity in the place is an error.
	Create(p cluster.PartitionID, id Identity) error
	// Open recovers the active copy and serves it: appends are accepted and reads allowed. epoch is
	// the assignment's. A copy with a pending marker, or none at all, is an error. Opening an open
	// copy updates its epoch.
	Open(p cluster.PartitionID, epoch cluster.Epoch) error
	// OpenFrozen is Open with appends refused from the start with token, so that no record slips in
	// between. It is for a restart during a freeze (I7).
	OpenFrozen(p cluster.PartitionID, epoch cluster.Epoch, token FreezeToken) error
	// Close stops serving: waiting appends are refused with NOT_OWNER, readers end, files close.
	// Closing what is not open succeeds.
	Close(p cluster.PartitionID) error

	// SetOutbound says whether an outbound marker exists for the copy. While it does, an append is
	// acknowledged only if the lease is valid after the sync (I10); the store gets the lease check when
	// it is made.
	SetOutbound(p cluster.PartitionID, outbound bool)
	// Manifest describes the active copy up to what is synced. Digests of files in known with the same
	// identity and size may be left out (nil Blocks).
	Manifest(p cluster.PartitionID, known []File) (Manifest, error)
	// OpenFile opens a file of the active copy for reading.
	OpenFile(p cluster.PartitionID, name string) (ReadFile, error)
	// Freeze makes appends fail with FROZEN, waits under the write lock for the one in progress, and
	// syncs. After it the manifest does not change, but for committed offsets. Freezing with the same
	// token succeeds; a later token replaces an earlier one.
	Freeze(ctx context.Context, p cluster.PartitionID, token FreezeToken) error
	// Thaw accepts appends again. A token that is not the present one changes nothing and succeeds.
	Thaw(p cluster.PartitionID, token FreezeToken) error
	// Frozen returns the present token; nil when not frozen.
	Frozen(p cluster.PartitionID) *FreezeToken

	// Stage opens the staging directory of a move, or makes it, and measures what is there from disk:
	// bytes after the last complete frame are cut off, digests are computed from the files.
	Stage(ctx context.Context, p cluster.PartitionID, move cluster.MoveID) (Staging, error)
	// Rollback takes an installed pending copy back to its staging directory, so that its bytes can be
	// used again. It succeeds when the copy is staged already, and refuses a copy of another move or
	// without a pending marker.
	Rollback(p cluster.PartitionID, move cluster.MoveID) error
	// ConfirmFlip removes the pending marker. It succeeds when the copy of that move has none.
	ConfirmFlip(p cluster.PartitionID, move cluster.MoveID) error
	// DropStaging removes a move's staging directory. The caller has confirmed (I9).
	DropStaging(p cluster.PartitionID, move cluster.MoveID) error

	// Quarantine closes the active copy with the identity and moves it aside. It succeeds when that copy is in
	// quarantine, and refuses another identity.
	Quarantine(p cluster.PartitionID, id Identity) error
	// ReadQuarantined calls fn with every record of complete frames from an offset on, hidden tail included,
	// and stops at fn's first error.
	ReadQuarantined(p cluster.PartitionID, id Identity, from cluster.Offset, fn func(Record) error) error
	// QuarantinedManifest describes a quarantined copy, so that the first difference can be found.
	QuarantinedManifest(p cluster.PartitionID, id Identity) (Manifest, error)
	// Delete removes a copy. The caller has confirmed (I9). It succeeds when there is none, and refuses one of
	// another identity in the active place.
	Delete(p cluster.PartitionID, place Place, id Identity) error
}

// Staging is one move's staging directory, held by one move at a time. Close releases it. Write, Truncate,
// SyncAndCompare, Yields and File may be called for different files at once; while they are, no other method is.
type Staging interface {
	// Files lists what is staged: names, lengths and digests measured from disk or kept while writing.
	Files() []File
	// File is one of Files; false when it is not staged.
	File(name string) (File, bool)
	// Write appends data to a file at its present end, which off must equal, creating it if need be.
	// Frames are checked as they arrive: CORRUPT names file and offset, and what was bad is not kept.
	// Not synced.
	Write(name string, off int64, data []byte) error
	// Hurry says whether clients wait for what follows, as during a freeze. Otherwise, which it is at first, copying
	// leaves processors and disk to clients where it can. Finalize and FinalizeForced hurry by themselves.
	Hurry(on bool)
	// Yields says that copying leaves processors and disk to clients now. It may be called at any time.
	Yields() bool
	// Truncate cuts a file to a length; zero removes its bytes.
	Truncate(name string, size int64) error
	// Remove removes a file that the source no longer lists.
	Remove(name string) error
	// SyncAndCompare syncs a file, re-reads it and compares its digests with want's; CORRUPT when they
	// differ.
	SyncAndCompare(ctx context.Context, want File) error
	// Finalize writes HWM, log start and committed offsets exactly as m has them, syncs files and
	// directories, and verifies: exactly m's files, every digest, and a log that covers [LogStart, LEO)
	// and ends at LEO. What SyncAndCompare confirmed and was not written since is not read again.
	// It returns how many bytes were read for it. CORRUPT names what differs.
	Finalize(ctx context.Context, m Manifest) (read cluster.Bytes, err error)
	// FinalizeForced is Finalize without a source: it cuts the copy to its last complete contiguous
	// frame, verifies it, makes HWM equal LEO, clamps committed offsets, and returns the LEO.
	FinalizeForced(ctx context.Context, m Manifest) (leo cluster.Offset, err error)
	// Install renames the directory to the active place with a pending-flip marker inside, and syncs the
	// parent. An active copy of another identity there is an error naming it. The staging is closed.
	Install(pending Pending) error
	// Close releases the directory and keeps it.
	Close() error
}

// Patching is what a Staging may be, too, if its files may change anywhere: then only the blocks that differ are copied
// again, not all from the first of them on.
type Patching interface {
	Staging
	// Patch writes data over bytes of a file that are staged already. Those of a block come in their order; the file's
	// digest of it is right after the last of them. Not synced. It may be called like Write.
	Patch(name string, off int64, data []byte) error
}

// Restoring is what a PartitionStore may be, too, if the files of a new copy can be on the host already.
type Restoring interface {
	PartitionStore
	// CreateAt is Create of a copy whose files are in a directory, where they stay.
	CreateAt(p cluster.PartitionID, id Identity, directory string) error
}

// Located is what a PartitionStore may be, too, if people can look at its copies.
type Located interface {
	PartitionStore
	// Where returns the directory that has the files of one of Copies.
	Where(c Copy) string
}

// Opening is what a Staging may be, too, if Install opens the copy for proof, which takes as long as the store that it
// is of. Clients wait meanwhile, and the source takes a destination that is silent for stuck.
type Opening interface {
	Staging
	// Patience is for how long Install is not stuck.
	Patience() time.Duration
}

// LeaseCheck says whether the node's lease is valid now, by a clock that counts suspensions. It is called after the
// sync of an append and before its acknowledgement.
type LeaseCheck func() bool

// Clock gives the time for record ages and nothing else.
type Clock func() time.Time
