package nodeagent

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/nodeagent/partitionlog"
	"github.com/naradctl/naradctl-plane/nodeagent/stores"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// stuckStore makes Create fail or hang for one partition index.
type stuckStore struct {
	*partitionlog.Store
	index uint32
	stuck func() error // returns nil once the fault is over
}

func (s stuckStore) Create(p cluster.PartitionID, id store.Identity) error {
	if p.Index == s.index {
		if err := s.stuck(); err != nil {
			return err
		}
	}
	return s.Store.Create(p, id)
}

// A partition whose creation fails or hangs blocks no other. It is reported, and is served once the fault ends.
func TestStuckPartitionBlocksNoOther(t *testing.T) {
	healed := make(chan struct{})
	for name, stuck := range map[string]func() error{
		"failing": func() error {
			select {
			case <-healed:
				return nil
			default:
				return errors.New("read-only file system")
			}
		},
		"hanging": func() error { <-healed; return nil },
	} {
		t.Run(name, func(t *testing.T) {
			healed = make(chan struct{})
			var once sync.Once
			heal := func() { once.Do(func() { close(healed) }) }
			t.Cleanup(heal)
			c := startController(t)
			a := startAgent(t, agentOptions{
				id: "n1", dir: t.TempDir(), controllers: []string{c.address},
				wrap: func(s *partitionlog.Store) *stores.Stores {
					return stores.New(stuckStore{s, 3, stuck}, nil, nil)
				},
			})
			a.waitReady(t)
			topic := c.createTopic(t, "orders", 40)
			for i := range topic.Partitions {
				if i != 3 {
					waitOwner(t, c, pid(topic.ID, i), "n1")
				}
			}
			if c.assignment(pid(topic.ID, 3)).Opened {
				t.Fatal("partition 3 is not stuck")
			}
			if name == "failing" {
				eventually(t, "problem", func() error {
					if ps := a.Problems(); len(ps) != 1 || ps[0].Name != "orders/3" ||
						!strings.Contains(ps[0].Text, "read-only") {
						return fmt.Errorf("%+v", ps)
					}
					return nil
				})
			}
			heal()
			waitOwner(t, c, pid(topic.ID, 3), "n1")
			eventually(t, "no problem", func() error {
				if ps := a.Problems(); len(ps) > 0 {
					return fmt.Errorf("%+v", ps)
				}
				return nil
			})
		})
	}
}

// slowly adds data and limits the copy rate, so that a move takes a few seconds.
func slowly(t *testing.T, c *testController, a *testAgent, p cluster.PartitionID) {
	t.Helper()
	for i := range 4 {
		a.append(t, p, fmt.Sprintf("%d %s", i, strings.Repeat("y", 64<<10)))
	}
	setRate(t, c, 64<<10)
}

func setRate(t *testing.T, c *testController, rate cluster.Bytes) {
	t.Helper()
	c.set(t, &planev1.Settings{CopyRatePerNode: proto.Uint64(uint64(rate))})
}

// Both agents restart in the middle of a move, one after the other; it completes, and nothing is lost.
func TestI7BothSidesRestartDuringAMove(t *testing.T) {
	c := startController(t)
	a := c.agent(t, "n1")
	p := pid(c.createTopic(t, "orders", 1).ID, 0)
	b := c.agent(t, "n2")
	slowly(t, c, a, p)
	before, err := a.values(p)
	must.OK(t, err)
	c.move(t, "orders", 0, "n2")
	waitMarker(t, a, p)
	a.options.listen, b.options.listen = a.address, b.address
	a, b = a.restart(t), b.restart(t)
	// Writes resume at the source once it has read that the move is still current (I7), or at the new owner.
	w := startWriter(t, p, a, b)
	w.waitFor(t, 20)
	setRate(t, c, 0)
	waitOwner(t, c, p, "n2")
	w.waitFor(t, 20)
	w.stop()
	got, err := b.values(p)
	must.OK(t, err)
	if l := lost(append(before, w.acked...), got); len(l) > 0 {
		t.Fatalf("I2: %d acknowledged records are lost: %v", len(l), l[:min(10, len(l))])
	}
}

// A move is cancelled while its destination is down. The source drops its marker and keeps serving. After restarting,
// the destination deletes its staging data once the controllers confirm that it is not needed.
func TestI9StagingOfACancelledMoveIsDeletedAfterConfirmation(t *testing.T) {
	c := startController(t)
	a := c.agent(t, "n1")
	p := pid(c.createTopic(t, "orders", 1).ID, 0)
	b := c.agent(t, "n2")
	slowly(t, c, a, p)
	c.move(t, "orders", 0, "n2")
	eventually(t, "staged bytes", func() error {
		for _, s := range b.copiesOf(t, p) {
			if s.Place == store.Staged && s.Bytes > 0 {
				return nil
			}
		}
		return errors.New("none")
	})
	b.stop()
	_, err := c.Moves.CancelMove(t.Context(), &planev1.CancelMoveRequest{Topic: "orders"})
	must.OK(t, err)
	a.append(t, p, "after")
	eventually(t, "marker removed", func() error {
		if a.source.HasMarker(p) {
			return errors.New("marked")
		}
		return nil
	})
	b = b.restart(t)
	b.waitNothing(t, p)
	if got, err := a.values(p); err != nil || len(got) != 5 {
		t.Fatalf("n1 has %d records, %v", len(got), err)
	}
}
