package nodeagent

import (
	"fmt"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// A log's opening is claimed after its copy has been reclaimed, and is deleted after its topic.
func TestOpeningOutlivesItsCopy(t *testing.T) {
	c := startController(t)
	a := c.agent(t, "n1")
	p := pid(c.createTopic(t, "orders", 1).ID, 0)
	a.append(t, p, "x")
	b := c.agent(t, "n2")
	c.move(t, "orders", 0, "n2")
	b.append(t, p, "y")
	a.waitNothing(t, p)

	gone, held, err := a.claims()
	must.OK(t, err)
	if len(gone) != 1 || gone[0].GetActive() || gone[0].GetOpenedEpoch() == 0 || held[p.Topic] {
		t.Fatalf("the source claims %v and holds %v, want only its opening", gone, held)
	}
	owned, _, err := b.claims()
	must.OK(t, err)
	if len(owned) != 1 || !owned[0].GetActive() || owned[0].GetOpenedEpoch() <= gone[0].GetOpenedEpoch() {
		t.Fatalf("the owner claims %v, want an active copy that was opened after %v", owned, gone)
	}

	c.deleteTopic(t, "orders")
	for _, agent := range []*testAgent{a, b} {
		eventually(t, "no claim is left", func() error {
			if claims, _, err := agent.claims(); err != nil || len(claims) > 0 {
				return fmt.Errorf("%v, %w", claims, err)
			}
			return nil
		})
	}
}

// Without a record of an opening, only the backup's age shows that the directory may have been released since.
func TestI9ServiceIsNotCreatedFromABackup(t *testing.T) {
	s := Situation{
		Self: "n1", Partition: pid(7, 0), Synced: true, Topic: true, Service: true,
		Assignment: &cluster.Assignment{Owner: "n1", Fresh: 7}, Restored: cluster.Restored{From: 8, Base: 100},
	}
	if got := Decide(s); len(got) != 1 || got[0].Problem != notCreatedFromBackup(s) {
		t.Errorf("got %v, want only the problem", got)
	}
}

func TestOpeningNeverGoesBack(t *testing.T) {
	db := openDB(t, nil, t.TempDir())
	defer closeDB(t, db)
	p := pid(7, 0)
	must.OK(t, db.RecordOpening(store.Copy{Partition: p, Identity: 9}, 5, true))
	must.OK(t, db.RecordOpening(store.Copy{Partition: p, Identity: 9}, 3, false)) // from an outdated cached view
	got, err := db.loadOpenings(openingsOf(p.Topic))
	if want := (lastOpening{Partition: p, Identity: 9, Epoch: 5}); err != nil || len(got) != 1 || got[0] != want {
		t.Errorf("got %v, %v, want %v", got, err, want)
	}
}
