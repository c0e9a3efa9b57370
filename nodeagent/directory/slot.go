package directory

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// slotTable holds a slot for each partition that the store has dealt with. It is safe for concurrent use.
type slotTable struct {
	root rootDir

	mu    sync.Mutex
	slots map[cluster.PartitionID]*slot
}

// find returns nil if the partition has no slot.
func (t *slotTable) find(p cluster.PartitionID) *slot {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.slots[p]
}

// ensure returns the partition's slot, which it creates if necessary.
func (t *slotTable) ensure(p cluster.PartitionID) *slot {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.slots == nil {
		t.slots = map[cluster.PartitionID]*slot{}
	}
	sl := t.slots[p]
	if sl == nil {
		sl = &slot{p: p, root: t.root}
		sl.view.copies = map[spot]*copyInfo{}
		sl.view.staging = map[cluster.MoveID]bool{}
		sl.view.bookings = map[cluster.MoveID]*booking{}
		t.slots[p] = sl
	}
	return sl
}

// prune removes the empty slots of the partitions that satisfy gone.
func (t *slotTable) prune(gone func(cluster.PartitionID) bool) {
	for _, sl := range t.all() {
		sl.view.Lock()
		empty := len(sl.view.copies)+len(sl.view.staging)+len(sl.view.bookings) == 0 && sl.standby.Load() == nil
		sl.view.Unlock()
		if empty && gone(sl.p) && sl.structure.TryLock() {
			t.mu.Lock()
			delete(t.slots, sl.p)
			t.mu.Unlock()
			sl.structure.Unlock()
		}
	}
}

// all returns the slots in the order of their partitions.
func (t *slotTable) all() []*slot {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.SortedFunc(maps.Values(t.slots), func(a, b *slot) int { return a.p.Compare(b.p) })
}

// slot holds the state of one partition.
type slot struct {
	p    cluster.PartitionID
	root rootDir

	// structure is held while a copy changes state or place, including during slow driver calls.
	structure sync.Mutex
	// unsaved means that the active copy's record has changed in memory only. Guarded by structure.
	unsaved bool

	// Each of these belongs to one part. Other code calls their methods and never names their fields, which test/arch
	// checks.
	unit        unitState
	host        hostState
	integrity   integrityState
	audit       auditState
	source      sourceState
	replication replicationState
	lifecycle   lifecycleState

	// service is shared: the supervisor records exits, and lifecycle records starts. Guarded by structure.
	service service
	calls   interrupter
	// replaced is record.Replaced of the source's latest offer, which precedes every attempt of a warm move.
	replaced     atomic.Uint64
	retainedUser atomic.Pointer[error] // see checkRetained
	// standby is nil unless the active directory holds a standby. Writers hold structure.
	standby atomic.Pointer[standby]

	// view is the state that Copies reports. transition writes state and token under both structure and this lock, so
	// either lock is enough to read them.
	view struct {
		sync.Mutex
		copies   map[spot]*copyInfo
		state    state
		token    *store.FreezeToken
		staging  map[cluster.MoveID]bool // moves that have an open Staging
		bookings map[cluster.MoveID]*booking

		thaw, closing attempt
	}
}

func (sl *slot) activeDir() string { return sl.root.activeDir(sl.p) }

// files returns the paths of the active copy's files.
func (sl *slot) files(r record) files { return r.files(sl.activeDir()) }

// partition returns the argument that identifies the active copy in driver calls.
func (sl *slot) partition(r record) driver.Partition {
	return driver.Partition{Name: r.Name, Directory: sl.files(r).data}
}

// spot is the location of one of a partition's copies. The active spot needs no id, because a partition has at most one
// active copy.
type spot struct {
	place store.Place
	id    store.Identity
}

var activeSpot = spot{place: store.Active}

func spotOf(place store.Place, id store.Identity) spot {
	if place == store.Active {
		return activeSpot
	}
	return spot{place, id}
}

// at returns the copy at a spot, or nil.
func (sl *slot) at(where spot) *copyInfo {
	sl.view.Lock()
	defer sl.view.Unlock()
	return sl.view.copies[where]
}

// relocate lists c in place of the copy at from. Readers see either the old spot or the new one, never both.
func (sl *slot) relocate(from, to spot, c *copyInfo) {
	sl.view.Lock()
	defer sl.view.Unlock()
	delete(sl.view.copies, from)
	sl.view.copies[to] = c
}

func (sl *slot) put(where spot, c *copyInfo) { sl.relocate(where, where, c) }

func (sl *slot) drop(where spot) {
	sl.view.Lock()
	defer sl.view.Unlock()
	delete(sl.view.copies, where)
}

func (sl *slot) resize(where spot, size cluster.Bytes) {
	sl.view.Lock()
	defer sl.view.Unlock()
	if c := sl.view.copies[where]; c != nil {
		sl.view.copies[where] = &copyInfo{c.record, size}
	}
}

// copyInfo is a copy's record and size. It is immutable: updates replace it.
type copyInfo struct {
	record
	bytes cluster.Bytes
}

// active returns the active copy's record, or nil if there is none, and whether the copy is open.
func (sl *slot) active() (*record, bool) {
	sl.view.Lock()
	defer sl.view.Unlock()
	c := sl.view.copies[activeSpot]
	if c == nil {
		return nil, false
	}
	return new(c.record), sl.view.state.isOpen()
}

func (sl *slot) copies() []store.Copy {
	sl.view.Lock()
	defer sl.view.Unlock()
	var out []store.Copy
	for where, c := range sl.view.copies {
		active, open := where == activeSpot, sl.view.state.isOpen()
		listed := store.Copy{
			Partition: sl.p, Place: where.place, Identity: c.Identity, Pending: c.Pending, Bytes: c.bytes,
			Open: active && open && c.Stranded == nil, Ended: active && sl.view.state == stateExited,
			Stranded: c.Stranded, PathReused: c.Shared && !active,
			Resumable: active && c.resumable(), Yielded: active && c.YieldedTo != "",
			Released: active && c.Released, Unchecked: active && c.Pending != nil && c.Unchecked,
		}
		if where.place != store.Staged {
			listed.AdoptedAs = c.adoptedAs()
		}
		if where.place == store.Quarantined {
			listed.Rescued = c.Rescued
		}
		if owner := sl.view.copies[activeSpot]; listed.PathReused && c.Inside && owner != nil && open {
			listed.Enclosed = owner.Adopted == c.Adopted
		}
		out = append(out, listed)
	}
	slices.SortFunc(out, func(a, b store.Copy) int {
		return cmp.Or(cmp.Compare(a.Place, b.Place), cmp.Compare(a.Identity, b.Identity))
	})
	return out
}

// snapshot returns the slot's copies.
func (sl *slot) snapshot() map[spot]*copyInfo {
	sl.view.Lock()
	defer sl.view.Unlock()
	return maps.Clone(sl.view.copies)
}

// nameTable maps each name that the driver may have open to its partition. A topic that is deleted and created again
// reuses the names, but not the partition IDs. The zero value is empty, and it is safe for concurrent use.
type nameTable struct {
	users sync.Map // from string to cluster.PartitionID
}

// acquire gives a free name to p, and reports whether p holds it.
func (t *nameTable) acquire(name string, p cluster.PartitionID) bool {
	user, _ := t.users.LoadOrStore(name, p)
	return user == p
}

// assign gives a name to p, even if another partition holds it.
func (t *nameTable) assign(name string, p cluster.PartitionID) { t.users.Store(name, p) }

// takenByOther reports whether a partition other than p holds the name.
func (t *nameTable) takenByOther(name string, p cluster.PartitionID) bool {
	user, taken := t.users.Load(name)
	return taken && user != p
}

// release frees a name if p holds it.
func (t *nameTable) release(name string, p cluster.PartitionID) { t.users.CompareAndDelete(name, p) }
