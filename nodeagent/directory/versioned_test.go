package directory

import (
	"context"
	"testing"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/drivers/contract"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// improved is a driver whose warm moves need a current destination.
type improved struct {
	driver.Driver
	driver.Replicator
	contract.Hooks
}

func (improved) Offer(context.Context, driver.Partition) (driver.Offer, error) {
	return driver.Offer{Plan: driver.Plan{Warm: true}}, nil
}

func (improved) Preflight(context.Context, driver.Partition, driver.Offer) (driver.Plan, error) {
	return driver.Plan{Warm: true}, nil
}

func (improved) OlderDestination(driver.Offer) string { return "a slot would be lost" }

func TestOnlyACurrentDestinationTakesAnImprovedWarmMove(t *testing.T) {
	n := newNotes()
	s, err := Open(Options{
		Dir: t.TempDir(), Driver: improved{Driver: n, Hooks: contract.HooksOf(n)}, Unwatched: true,
		Name: func(cluster.PartitionID) (string, bool) { return "notes/0", true },
	})
	must.OK(t, err)
	must.OK(t, s.Create(part, topicID))
	must.OK(t, s.Open(part, 1))
	offer, err := s.Offer(t.Context(), part, 0)
	must.OK(t, err)
	if offer.Warm || offer.Reason != "a slot would be lost" {
		t.Errorf("an older destination follows the plan %+v", offer.Plan)
	}
	plan, err := s.Preflight(t.Context(), part, *offer)
	must.OK(t, err)
	if !plan.Warm || plan.Reason != "" {
		t.Errorf("a current destination follows the plan %+v", plan)
	}
}
