package fsm

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
)

// rebaseStep separates a restored state's revisions from the backup's if the clock cannot. At 10,000 revisions per
// second, one step lasts three years.
const rebaseStep = 1_000_000_000_000

// firstRevision returns the revision that a restored state begins with. All IDs are revisions, and none may be issued
// twice, neither after the backup's cluster nor after another restore that the backup knows nothing about. The clock,
// in microseconds, orders all restores and outruns any cluster. above is the highest revision known to be in use.
func firstRevision(now time.Time, above cluster.Revision) cluster.Revision {
	if clock := now.UnixMicro(); clock > int64(max(above, rebaseStep)) {
		return cluster.Revision(clock)
	}
	return ((above+rebaseStep/2)/rebaseStep + 1) * rebaseStep
}

// Rebirth describes the new cluster that Import creates from a backup.
type Rebirth struct {
	// Metadata is the new cluster's initial consensus metadata, as of FirstIndex.
	Metadata   []byte
	FirstIndex uint64
	// Controller is the only initial member. A raft id of zero is replaced by the next free one, which Metadata must
	// contain (see NextRaftID).
	Controller cluster.Controller
	Now        time.Time
	// Actor is the caller that is recorded in the restore event.
	Actor cluster.Actor
	// After is a revision that the new cluster must begin above. It is needed only if a clock was wrong.
	After cluster.Revision
}

// NextRaftID reads a whole backup and returns the raft id that a new member would get.
func NextRaftID(r io.Reader) (cluster.RaftID, error) {
	next := uint64(1)
	if _, err := readBackup(r, func(key, value []byte) error {
		if string(key) == string(keyNextRaftID) && len(value) == 8 {
			next = decode64(value)
		}
		return nil
	}); err != nil {
		return 0, err
	}
	return cluster.RaftID(next), nil
}

// Import durably loads a backup as the state of a new cluster. The machine must not have applied any entry. If Import
// fails, the machine's state is unchanged.
//
// The lost cluster's decisions after the backup are unknown. Therefore every node counts as dead until it registers,
// moves in flight are dropped, and every partition is unconfirmed until the nodes have sent their claims.
func (m *Machine) Import(r io.Reader, b Rebirth) (BackupHeader, cluster.Restored, error) {
	var h BackupHeader
	var restored cluster.Restored
	if a := m.AppliedIndex(); a != 0 {
		return h, restored, fmt.Errorf("import: the state machine has applied index %d, it must be empty", a)
	}
	err := m.replace(func(db *pebble.DB) error {
		err := fill(db, func(set func(key, value []byte) error) (err error) {
			h, err = readBackup(r, set)
			return err
		})
		if err != nil {
			return err
		}
		restored, err = rebaseState(db, m.limit, h, b)
		return err
	})
	return h, restored, err
}

// rebaseState converts the backed-up state in db into the initial state of a new cluster.
func rebaseState(db *pebble.DB, limit uint64, h BackupHeader, b Rebirth) (cluster.Restored, error) {
	st, _, err := load(db, limit)
	if err != nil {
		return cluster.Restored{}, err
	}
	if st.revision != h.Revision {
		return cluster.Restored{}, fmt.Errorf("the backup header has revision %d, but its state is at %d",
			h.Revision, st.revision)
	}
	base := firstRevision(b.Now, max(st.revision, b.After))
	restored := cluster.Restored{
		From: st.revision, Base: base, At: b.Now,
		Predecessors: append(slices.Clone(st.restored.Predecessors), h.ClusterID),
	}
	batch := db.NewBatch()
	defer func() { _ = batch.Close() }()
	// Drop what belonged to the lost cluster's members, watchers and requests. Drop the retired data directories too,
	// because an operator may have taken one back into service after the backup.
	for _, prefix := range []byte{
		prefixLocal, prefixController, prefixHistory, prefixRequest, prefixClaim, prefixRetired,
	} {
		if err := batch.DeleteRange([]byte{prefix}, []byte{prefix + 1}, nil); err != nil {
			return restored, err
		}
	}
	st.batch, st.next, st.now = batch, base, b.Now
	recovery := st.recoveryAfterRestore(h.CreatedAt)
	st.controllers = map[cluster.ControllerName]cluster.Controller{}
	for _, known := range st.order {
		n := *known
		n.Status, n.DeadAt, n.DeadHWMs, n.DeadHWMsUnknown, n.Unclaimed = cluster.NodeDead, b.Now, nil, true, true
		st.putNode(n)
	}
	for _, id := range slices.Sorted(maps.Keys(st.assignments)) {
		for _, a := range st.assignments[id] {
			// Rebase epochs like revisions, because an agent ignores an epoch below one that it has seen.
			a.Epoch = max(a.Epoch, cluster.Epoch(base))
			after := stable(a)
			after.OwnerEpoch, after.Unconfirmed = after.Epoch, true
			st.putAssignment(after)
		}
	}
	if r := st.controllerPut(b.Controller); r.Err != nil {
		return restored, r.Err
	}
	st.actor = b.Actor
	st.actor.Kind = cmp.Or(st.actor.Kind, cluster.ActorOperator) // the event is needed, because it rebases the IDs
	result := fmt.Sprintf(st.reworded("goes on from revision %d of %s", "restored from revision %d, saved at %s"),
		h.Revision, h.CreatedAt.Format(time.RFC3339))
	st.event(cluster.EventClusterRestored, string(h.ClusterID), "", result)
	// Rebase event IDs like revisions, because watchers resume from IDs that were issued after the backup.
	st.pendingEvents[len(st.pendingEvents)-1].ID = uint64(base)
	st.writeEvents()
	st.restored, st.recovery = restored, recovery
	st.putRestored()
	st.set(keyRevision, value64(uint64(base)))
	st.set(keyConsensus, b.Metadata)
	st.set(keyApplied, value64(b.FirstIndex))
	if st.err != nil {
		return restored, st.err
	}
	return restored, batch.Commit(pebble.NoSync)
}

// replace populates a new database with fill and durably switches to it. The old state stays intact until the switch.
func (m *Machine) replace(fill func(db *pebble.DB) error) error {
	m.mu.RLock()
	old := m.mu.db
	m.mu.RUnlock()
	oldName, err := m.activeName()
	if err != nil {
		return err
	}
	n, err := strconv.Atoi(strings.TrimPrefix(oldName, dbPrefix))
	if err != nil {
		return fmt.Errorf("restore: %s in %s is damaged: %q", activeFile, m.dir, oldName)
	}
	name := dbPrefix + strconv.Itoa(n+1)
	db, err := m.openDB(name)
	if err != nil {
		return err
	}
	fail := func(err error) error {
		return fmt.Errorf("restore: %w", errors.Join(err, db.release(), m.fs.RemoveAll(m.path(name))))
	}
	if err := fill(db.DB); err != nil {
		return fail(err)
	}
	if err := db.Flush(); err != nil {
		return fail(err)
	}
	st, applied, err := load(db.DB, m.limit)
	if err != nil {
		return fail(err)
	}
	if err := m.setActive(name); err != nil {
		// ACTIVE may already name the new database, so keep both. The next start removes the unused one.
		return fmt.Errorf("restore: %w", errors.Join(err, db.release()))
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.mu.closed {
		return errors.Join(errors.New("restore: the state machine is closed"), db.release())
	}
	m.mu.db, m.mu.state = db, st
	m.applied.Store(applied)
	m.durable.Store(applied)
	close(m.mu.updated)
	m.mu.updated = make(chan struct{})
	old.onLast = func() error { return m.fs.RemoveAll(m.path(oldName)) }
	return old.release()
}

func restoredRecord(r cluster.Restored) *storagev1.RestoredRecord {
	return &storagev1.RestoredRecord{FromRevision: uint64(r.From), BaseRevision: uint64(r.Base), At: nanos(r.At),
		Predecessors: cluster.Names[string](r.Predecessors)}
}

func restored(r *storagev1.RestoredRecord) cluster.Restored {
	return cluster.Restored{
		From: cluster.Revision(r.GetFromRevision()), Base: cluster.Revision(r.GetBaseRevision()),
		At: fromNanos(r.GetAt()), Predecessors: cluster.Names[cluster.ClusterID](r.GetPredecessors()),
	}
}
