package fsm

import (
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/feature"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
)

// Recovery returns what remains to be done after a restore.
func (r Reader) Recovery() cluster.Recovery { return r.st.recovery }

func (st *state) voters() (n uint32) {
	for _, c := range st.controllers {
		if !c.Learner {
			n++
		}
	}
	return n
}

// recoveryAfterRestore returns the tasks that remain after this state is restored, including tasks that an earlier
// restore has left unfinished. saved is the time of the backup.
func (st *state) recoveryAfterRestore(saved time.Time) cluster.Recovery {
	r := cluster.Recovery{Voters: max(st.voters(), st.recovery.Voters), GrantsAsOf: saved}
	if !st.recovery.GrantsAsOf.IsZero() {
		r.GrantsAsOf = st.recovery.GrantsAsOf
	}
	if r.Voters == 1 {
		// The restore itself creates one voter, so there is none to wait for.
		r.Voters = 0
	}
	return r
}

func (st *state) putRestored() {
	record := restoredRecord(st.restored)
	record.Voters, record.GrantsAsOf = st.recovery.Voters, nanos(st.recovery.GrantsAsOf)
	st.set(keyRestored, marshal(record))
}

func (st *state) loadRestored(r *storagev1.RestoredRecord) {
	st.restored = restored(r)
	st.recovery = cluster.Recovery{Voters: r.GetVoters(), GrantsAsOf: fromNanos(r.GetGrantsAsOf())}
}

// noteVoters clears Recovery.Voters once the cluster has as many voters as before the restore, so that a later removal
// is not blamed on the restore.
func (st *state) noteVoters() {
	if st.has(feature.RecoveryTasks) && st.recovery.Voters > 0 && st.voters() >= st.recovery.Voters {
		st.recovery.Voters = 0
		st.putRestored()
	}
}

func (st *state) acceptRestore(c *storagev1.AcceptRestore) Result {
	before := st.recovery
	if c.GetGrants() && !before.GrantsAsOf.IsZero() {
		st.recovery.GrantsAsOf = time.Time{}
		st.event(cluster.EventAccessChanged, "", "", "reviewed after the restore")
	}
	if c.GetControllers() && before.Voters > 0 {
		st.recovery.Voters = 0
		st.event(cluster.EventControllerChanged, "", "",
			fmt.Sprintf("%d of the %d voters from before the restore accepted", st.voters(), before.Voters))
	}
	if st.recovery != before {
		st.putRestored()
		st.forceRevision()
	}
	return Result{}
}

// BackupContents describes a backup to the operator who restores it.
type BackupContents struct {
	BackupHeader
	// Origin is the cluster that all its restores descend from, or its own ID.
	Origin      cluster.ClusterID
	Controllers []cluster.Controller
	Nodes       []cluster.Node
	Access      cluster.Access
	// Recovery lists the steps that remain after its restore.
	Recovery cluster.Recovery
}

// InspectBackup verifies a whole backup file and summarizes the contents, without loading the partitions into memory.
func InspectBackup(r io.Reader) (BackupContents, error) {
	st := newState(0)
	h, err := readBackup(r, func(key, value []byte) error {
		if slices.Contains([]byte{prefixMeta, prefixController, prefixNode, prefixAccess}, key[0]) {
			return st.loadKey(key, value)
		}
		return nil
	})
	if err != nil {
		return BackupContents{}, err
	}
	state := Reader{st: st}
	return BackupContents{
		BackupHeader: h, Origin: append(st.restored.Predecessors, h.ClusterID)[0],
		Controllers: state.Controllers(), Nodes: state.Nodes(), Access: st.access,
		Recovery: st.recoveryAfterRestore(h.CreatedAt),
	}, nil
}
