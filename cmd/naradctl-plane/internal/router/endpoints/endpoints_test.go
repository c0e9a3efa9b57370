package endpoints

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

func TestChooseReturnsAReachableAddress(t *testing.T) {
	for _, c := range []struct{ node, listeners, want string }{
		{"db-1", "[::]:5433 0.0.0.0:5433", "db-1 5433"},
		{"10.0.0.2", "127.0.0.1:80 10.0.0.2:9000 10.0.0.1:6380 10.0.0.2:6380", "10.0.0.2 6380"},
		{"10.0.0.2", "192.168.0.2:6379", "192.168.0.2 6379"},
		{"127.0.0.1", "127.0.0.5:6379", "127.0.0.5 6379"},
		{"10.0.0.2", "127.0.0.1:6379", "bind it to 10.0.0.2"},
		{"10.0.0.2", "", "no TCP port"},
	} {
		var addresses []netip.AddrPort
		for a := range strings.FieldsSeq(c.listeners) {
			addresses = append(addresses, netip.MustParseAddrPort(a))
		}
		if got := fmt.Sprintln(choose(c.node, addresses)); !strings.Contains(got, c.want) {
			t.Errorf("%+v: got %s", c, got)
		}
	}
}

func TestEveryReachablePortIsReported(t *testing.T) {
	var addresses []netip.AddrPort
	for a := range strings.FieldsSeq("[::]:443 0.0.0.0:443 127.0.0.1:22 [fd00::1]:9000 0.0.0.0:80") {
		addresses = append(addresses, netip.MustParseAddrPort(a))
	}
	if got := strings.Join(chooseEach("db-1", addresses), " "); got != "db-1:80 db-1:443 [fd00::1]:9000" {
		t.Errorf("got %s", got)
	}
}

func TestFreezeWaitsOnlyBrieflyForRouters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := New("db-1", func(cluster.PartitionID) ([]netip.AddrPort, bool, error) { return nil, true, nil })
		poll := func(id string, handoff uint32) {
			_, err := s.PollEndpoints(t.Context(), &nodev1.PollEndpointsRequest{
				RouterId: id, DrainTimeout: durationpb.New(time.Hour),
				Partitions: []*nodev1.RoutedPartition{{TopicId: 1, HeldMoveId: 7, HeldHandoff: handoff}},
			})
			if err != nil {
				t.Error(err)
			}
		}
		waits := func(name string, topic cluster.TopicID, want time.Duration) {
			start := time.Now()
			s.AwaitRouters(t.Context(), cluster.PartitionID{Topic: topic}, store.FreezeToken{MoveID: 7, Handoff: 2})
			if got := time.Since(start); got != want {
				t.Errorf("%s: waited %s, want %s", name, got, want)
			}
		}
		poll("", 0)
		waits("a reader", 1, 0)
		poll("a", 1)
		waits("another topic", 2, 0)
		waits("a confirmation of an earlier handoff", 1, MaxDrainTimeout)
		poll("b", 2)
		time.AfterFunc(time.Second, func() { poll("a", 2) })
		waits("the slower of two routers", 1, time.Second)
		poll("a", 0)
		<-time.After(2 * registrationTTL)
		waits("a router that is gone", 1, 0)
	})
}
