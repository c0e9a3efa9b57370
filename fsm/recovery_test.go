package fsm

import (
	"bytes"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/feature"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

func TestRecoveryLastsUntilItIsDone(t *testing.T) {
	save := func(m *Machine, id cluster.ClusterID, at int64) []byte {
		snap, err := m.Snapshot()
		must.OK(t, err)
		var b bytes.Buffer
		must.OK(t, snap.WriteBackup(&b, BackupHeader{ClusterID: id, CreatedAt: time.Unix(at, 0), Term: 4}))
		must.OK(t, snap.Close())
		return b.Bytes()
	}
	add := func(m *Machine, name string, learner bool) {
		do(t, m, Command(&storagev1.PutController{
			Name: name, RaftId: uint64(name[0]), Address: "h:1", StoreId: name, Learner: learner,
		}))
	}
	expect := func(m *Machine, when string, voters uint32, reviewed bool) {
		t.Helper()
		r := Get(m, Reader.Recovery)
		if r.Voters != voters || r.GrantsAsOf.IsZero() != reviewed || !reviewed && r.GrantsAsOf.Unix() != 1 {
			t.Errorf("%s: %+v", when, r)
		}
	}
	lost := scripted(t).m
	do(t, lost, raise(levelFor(feature.RecoveryTasks)))
	for _, name := range []string{"a", "b", "c"} {
		add(lost, name, false)
	}
	again := save(imported(t, save(lost, "first", 1)).m, "second", 5)
	c, err := InspectBackup(bytes.NewReader(again))
	if err != nil || c.Origin != "first" || c.Term != 4 || c.Recovery.Voters != 3 || len(c.Controllers) != 1 {
		t.Errorf("the backup of an unfinished restore: %+v, %v", c, err)
	}

	m := imported(t, again).m
	add(m, "d", false)
	add(m, "e", true)
	expect(m, "with a learner", 3, false)
	add(m, "e", false)
	do(t, m, Command(&storagev1.RemoveController{Name: "e"}))
	expect(m, "after a later removal", 0, false)

	m = imported(t, again).m
	do(t, m, Command(&storagev1.AcceptRestore{Controllers: true}))
	expect(m, "with fewer controllers accepted", 0, false)
	do(t, m, Command(&storagev1.AcceptRestore{Grants: true}))
	expect(m, "after the review", 0, true)
}
