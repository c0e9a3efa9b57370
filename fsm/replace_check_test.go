package fsm

import (
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
)

func TestTheCheckOfABackupKeepsTheOwnersCopy(t *testing.T) {
	s := withDatabase(t)
	p, _ := s.partition("db/0")
	replace := func(dir string, checking bool) cluster.Assignment {
		_, a := s.partition("db/0")
		s.takes(&storagev1.ReplacePartition{
			Partition: p, Owner: "a", ExpectEpoch: uint64(a.Epoch), Directory: dir, Checking: checking,
		})
		_, a = s.partition("db/0")
		return a
	}
	restored := replace("/srv/restored", false)
	if a := replace("", true); a != restored {
		t.Errorf("a check has changed a replacement that is not open yet: %+v", a)
	}
	s.takes(&storagev1.ReportOpened{Partition: p, NodeId: "a", Epoch: uint64(restored.OwnerEpoch)})
	s.runAll("target p=db/0 to=b", "grant p=db/0 node=a inc=1 nonce=x")

	a := replace("", true)
	if a.Opened || a.Moving() || a.Granted || a.Fresh != 0 || a.OwnerEpoch <= restored.OwnerEpoch ||
		a.HistorySince != cluster.Revision(restored.Fresh) {
		t.Errorf("during the check: %+v", a)
	}
	s.takes(&storagev1.ReportOpened{Partition: p, NodeId: "a", Epoch: uint64(a.OwnerEpoch)})
	if _, a := s.partition("db/0"); !a.Opened {
		t.Errorf("after the owner's report: %+v", a)
	}
}
