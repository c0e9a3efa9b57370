package fsm

import (
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/feature"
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

func TestALeavingOwnerReplacesOnlyItsOwnCopy(t *testing.T) {
	for name, leave := range map[string]proto.Message{
		"maintenance": &storagev1.SetMaintenance{NodeId: "a", Maintenance: true},
		"evacuation":  &storagev1.SetMaintenance{NodeId: "a", Maintenance: true, Evacuate: true},
		"drain":       nil,
	} {
		t.Run(name, func(t *testing.T) {
			s := withDatabase(t)
			s.takes(&storagev1.RaiseLevel{Level: uint32(feature.ReplaceOnLeavingOwner) - 1})
			if leave == nil {
				s.runAll("drain id=a")
			} else {
				s.takes(leave)
			}
			replace := func(node string) *cluster.Error {
				p, a := s.partition("db/0")
				return do(t, s.m, Command(&storagev1.ReplacePartition{
					Partition: p, Owner: node, ExpectEpoch: uint64(a.Epoch), Incarnation: 1, Directory: "/srv/rescued",
				})).Err
			}
			if replace("a") == nil {
				t.Error("an older replica would refuse the replacement")
			}
			s.takes(&storagev1.RaiseLevel{Level: uint32(feature.ReplaceOnLeavingOwner)})
			if err := replace("a"); err != nil {
				t.Error(err)
			}
			s.takes(&storagev1.SetMaintenance{NodeId: "b", Maintenance: true})
			s.runAll("dead id=a inc=1")
			if replace("a") == nil || replace("b") == nil {
				t.Error("a dead owner or another node in maintenance has received the partition")
			}
		})
	}
}
