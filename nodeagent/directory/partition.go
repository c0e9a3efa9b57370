package directory

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/extension"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// partitionTable holds a partitionState for each partition that the store has dealt with. It is safe for concurrent
// use.
type partitionTable struct {
	root  rootDir
	paths pathIndex

	mu         sync.Mutex
	partitions map[cluster.PartitionID]*partitionState
	// sorted has the same states in the order of their partitions.
	sorted []*partitionState
}

// find returns nil if the partition has no state.
func (t *partitionTable) find(p cluster.PartitionID) *partitionState {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.partitions[p]
}

// ensure returns the partition's state, which it creates if necessary.
func (t *partitionTable) ensure(p cluster.PartitionID) *partitionState {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.partitions == nil {
		t.partitions = map[cluster.PartitionID]*partitionState{}
	}
	ps := t.partitions[p]
	if ps == nil {
		ps = &partitionState{p: p, root: t.root, paths: &t.paths}
		ps.view.copies = map[copyLocation]*copyInfo{}
		ps.view.staging = map[cluster.MoveID]bool{}
		ps.view.reservations = map[cluster.MoveID]*pathReservation{}
		t.partitions[p] = ps
		i, _ := t.position(p)
		t.sorted = slices.Insert(t.sorted, i, ps)
	}
	return ps
}

// prune removes the empty states of the partitions that satisfy gone.
func (t *partitionTable) prune(gone func(cluster.PartitionID) bool) {
	removed := map[*partitionState]bool{}
	for _, ps := range t.all() {
		ps.view.Lock()
		empty := len(ps.view.copies)+len(ps.view.staging)+len(ps.view.reservations) == 0 && ps.standby.Load() == nil
		ps.view.Unlock()
		if empty && gone(ps.p) && ps.opMu.TryLock() {
			t.mu.Lock()
			delete(t.partitions, ps.p)
			if i, found := t.position(ps.p); found {
				t.sorted = slices.Delete(t.sorted, i, i+1)
			}
			t.mu.Unlock()
			ps.opMu.Unlock()
			removed[ps] = true
		}
	}
	if len(removed) > 0 {
		t.paths.forget(removed)
	}
}

// near returns, in order, at least the states that have a copy or a reservation that may overlap path.
func (t *partitionTable) near(path string) []*partitionState {
	if root := t.root.join(); strings.HasPrefix(root, path) || strings.HasPrefix(path, root) {
		return t.all() // the index lacks the copies in the store's own directory
	}
	return t.paths.near(path)
}

// all returns the states in the order of their partitions.
func (t *partitionTable) all() []*partitionState {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Clone(t.sorted)
}

// position returns where a partition belongs in sorted, and whether it is there. The caller holds t.mu.
func (t *partitionTable) position(p cluster.PartitionID) (int, bool) {
	return slices.BinarySearchFunc(t.sorted, p, func(ps *partitionState, p cluster.PartitionID) int {
		return ps.p.Compare(p)
	})
}

// partitionState is all that the store holds in memory about one partition: its copies, their locks, and each part's
// state. It exists before the first copy and outlasts the last, so that one lock orders all operations on the
// partition. Store and the parts get it from base.stateOf or base.locked.
//
// The lock order is sourceState.listMu, opMu, reservationLock, view. Copies takes only view, so that a slow driver
// cannot delay it.
type partitionState struct {
	p     cluster.PartitionID
	root  rootDir
	paths *pathIndex // the table's

	// opMu is held while a copy changes state or place, including during slow driver calls.
	opMu sync.Mutex
	// unsaved means that the active copy's record has changed in memory only. Guarded by opMu.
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

	// service is shared: the supervisor records exits, and lifecycle records starts. Guarded by opMu.
	service service
	calls   interrupter
	// reading counts the reads that a move or its audit waits for.
	reading extension.ReadMeter
	// replaced is record.Replaced of the source's latest offer, which precedes every attempt of a warm move.
	replaced     atomic.Uint64
	chosenMove   atomic.Uint64         // see chooseStaged
	retainedUser atomic.Pointer[error] // see checkRetained
	probeFails   atomic.Bool           // the service's latest health probe has failed
	loadedEmpty  atomic.Bool           // a frozen copy had no data when the store opened; see checkStillEmpty
	// standby is nil unless the active directory holds a standby. Writers hold opMu.
	standby atomic.Pointer[standby]

	// view is the state that Copies reports. transition writes state, token and transitions under both opMu and
	// this lock, so either lock is enough to read them.
	view struct {
		sync.Mutex
		copies       map[copyLocation]*copyInfo
		state        state
		token        *store.FreezeToken
		transitions  uint64
		staging      map[cluster.MoveID]bool // moves that have an open Staging
		reservations map[cluster.MoveID]*pathReservation

		thaw, closing attempt
	}
}

func (ps *partitionState) activeDir() string { return ps.root.activeDir(ps.p) }

// files returns the paths of the active copy's files.
func (ps *partitionState) files(r record) files { return r.files(ps.activeDir()) }

// partition returns the argument that identifies the active copy in driver calls.
func (ps *partitionState) partition(r record) driver.Partition {
	return driver.Partition{Name: r.Name, Directory: ps.files(r).data}
}

// copyLocation says where the store keeps one of a partition's copies. The active location needs no id, because a
// partition has at most one active copy.
type copyLocation struct {
	place store.Place
	id    store.Identity
}

var activeLocation = copyLocation{place: store.Active}

func locationOf(place store.Place, id store.Identity) copyLocation {
	if place == store.Active {
		return activeLocation
	}
	return copyLocation{place, id}
}

// at returns the copy at a location, or nil.
func (ps *partitionState) at(where copyLocation) *copyInfo {
	ps.view.Lock()
	defer ps.view.Unlock()
	return ps.view.copies[where]
}

// relocate lists c in place of the copy at from. Readers see either the old location or the new one, never both.
func (ps *partitionState) relocate(from, to copyLocation, c *copyInfo) {
	ps.view.Lock()
	defer ps.view.Unlock()
	delete(ps.view.copies, from)
	ps.setCopy(to, c)
}

// setCopy and setReservation are the only ways to add to the view, so that the path index is complete. The caller holds
// ps.view.
func (ps *partitionState) setCopy(where copyLocation, c *copyInfo) {
	ps.paths.add(c.Adopted, ps)
	ps.view.copies[where] = c
}

func (ps *partitionState) setReservation(c *pathReservation) {
	ps.paths.add(c.Path, ps)
	ps.view.reservations[c.Move] = c
}

func (ps *partitionState) put(where copyLocation, c *copyInfo) { ps.relocate(where, where, c) }

func (ps *partitionState) drop(where copyLocation) {
	ps.view.Lock()
	defer ps.view.Unlock()
	delete(ps.view.copies, where)
}

func (ps *partitionState) resize(where copyLocation, size cluster.Bytes) {
	ps.view.Lock()
	defer ps.view.Unlock()
	if c := ps.view.copies[where]; c != nil {
		ps.setCopy(where, &copyInfo{c.record, size})
	}
}

// copyInfo is a copy's record and size. It is immutable: updates replace it.
type copyInfo struct {
	record
	bytes cluster.Bytes
}

// active returns the active copy's record, or nil if there is none, and whether the copy is open.
func (ps *partitionState) active() (*record, bool) {
	ps.view.Lock()
	defer ps.view.Unlock()
	c := ps.view.copies[activeLocation]
	if c == nil {
		return nil, false
	}
	return new(c.record), ps.view.state.isOpen()
}

// isOpen is the second result of active, without the copy of the record.
func (ps *partitionState) isOpen() bool {
	ps.view.Lock()
	defer ps.view.Unlock()
	return ps.view.copies[activeLocation] != nil && ps.view.state.isOpen()
}

func (ps *partitionState) copies() []store.Copy {
	ps.view.Lock()
	defer ps.view.Unlock()
	var out []store.Copy
	for where, c := range ps.view.copies {
		active, open := where == activeLocation, ps.view.state.isOpen()
		listed := store.Copy{
			Partition: ps.p, Place: where.place, Identity: c.Identity, Pending: c.Pending, Bytes: c.bytes,
			Open: active && open && c.Stranded == nil, Ended: active && ps.view.state == stateExited,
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
		if owner := ps.view.copies[activeLocation]; listed.PathReused && c.Inside && owner != nil && open {
			listed.Enclosed = owner.Adopted == c.Adopted
		}
		out = append(out, listed)
	}
	slices.SortFunc(out, func(a, b store.Copy) int {
		return cmp.Or(cmp.Compare(a.Place, b.Place), cmp.Compare(a.Identity, b.Identity))
	})
	return out
}

// snapshot returns the partition's copies.
func (ps *partitionState) snapshot() map[copyLocation]*copyInfo {
	ps.view.Lock()
	defer ps.view.Unlock()
	return maps.Clone(ps.view.copies)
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
