package fsm

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/feature"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
)

const cancellationLevel = uint32(feature.DrainCancellation)

// threeNodes returns a machine at a feature level whose node a owns the four partitions of t.
func threeNodes(t *testing.T, level uint32) *script {
	s := scripted(t, "register id=a store=sa inc=1", "register id=b store=sb inc=1", "register id=c store=sc inc=1",
		"create name=t owners=a,a,a,a")
	s.takes(&storagev1.RaiseLevel{Level: level})
	return s
}

func (s *script) wantTargets(want ...cluster.NodeID) {
	s.t.Helper()
	var got []cluster.NodeID
	for _, name := range []string{"t/0", "t/1", "t/2", "t/3"} {
		_, a := s.partition(name)
		got = append(got, a.Target)
	}
	if !slices.Equal(got, want) {
		s.t.Errorf("the targets are %q, want %q", got, want)
	}
}

func TestCancellingADrainCancelsOnlyItsMoves(t *testing.T) {
	for _, level := range []uint32{cancellationLevel - 1, cancellationLevel} {
		s := threeNodes(t, level)
		s.runAll("target p=t/0 to=b by=leader", "drain id=a", "target p=t/1 to=b by=alice reason=operator",
			"target p=t/2 to=b by=leader", "target p=t/3 to=c by=leader", "grant p=t/3 node=a inc=1 nonce=x",
			"drain id=a off by=alice")
		if level < cancellationLevel {
			s.wantTargets("b", "b", "b", "c")
			continue
		}
		s.wantTargets("b", "b", "", "")
		if got := s.run("flip p=t/3 handoff=1 nonce=x"); !strings.HasPrefix(got, "refused") {
			t.Errorf("the frozen move has flipped: %s", got)
		}
	}
}

func TestADelayedMoveOfACancelledDrainIsRefused(t *testing.T) {
	for level, want := range map[uint32]cluster.NodeID{cancellationLevel - 1: "b", cancellationLevel: ""} {
		s := threeNodes(t, level)
		s.runAll("drain id=a", "drain id=a off")
		p, a := s.partition("t/0")
		do(t, s.m, Command(&storagev1.SetTarget{
			Partition: p, ExpectOwner: "a", ExpectEpoch: uint64(a.Epoch), Target: "b", Reason: cluster.DrainReason("a"),
		}))
		s.wantTargets(want, "", "", "")
	}
}

func TestEndingAnEvacuationCancelsTheMoveOfAGuest(t *testing.T) {
	s := threeNodes(t, cancellationLevel)
	s.runAll("maintenance id=a evacuate", "target p=t/0 to=b by=leader", "grant p=t/0 node=a inc=1 nonce=x",
		"flip p=t/0 handoff=1 nonce=x", "maintenance id=b evacuate", "target p=t/0 to=c by=leader")
	s.wantTargets("c", "", "", "")
	s.run("maintenance id=b off")
	s.wantTargets("", "", "", "")
}

func TestADroppedMoveOfAnOperatorHasAnEvent(t *testing.T) {
	for name, lines := range map[string][]string{
		"cancelled by the planner": {"cancel p=t/0 by=leader"},
		"retargeted":               {"target p=t/0 to=c by=leader"},
		"replaced":                 {"target p=t/0 to=c by=bob reason=operator"},
		"topic deleted":            {"delete topic=t by=bob"},
		"evacuation ended":         {"maintenance id=a off by=bob"},
	} {
		for _, level := range []uint32{cancellationLevel - 1, cancellationLevel} {
			s := threeNodes(t, level)
			s.runAll("maintenance id=a evacuate", "target p=t/0 to=b by=alice reason=operator")
			s.runAll(lines...)
			noted := strings.Contains(s.events(), fmt.Sprint(cluster.EventMoveCancelled, " t/0 [a b]"))
			if noted != (level == cancellationLevel) {
				t.Errorf("%s, at level %d:\n%s", name, level, s.events())
			}
		}
	}
}
