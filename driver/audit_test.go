package driver_test

import (
	"context"
	"errors"
	"testing"

	"github.com/naradctl/naradctl-plane/driver"
)

// hoarder is an Auditor whose inventory has a given size.
type hoarder struct {
	recorder
	size int
}

func (h *hoarder) Inventory(context.Context, driver.Partition) ([]byte, error) {
	return make([]byte, h.size), nil
}

func (h *hoarder) Audit(_ context.Context, _ driver.Partition, inventory []byte) ([]driver.Difference, error) {
	return make([]driver.Difference, len(inventory)), nil
}

func TestAuditsAreOptionalAndBounded(t *testing.T) {
	p := driver.Partition{Name: "tenants/3", Directory: "/data/3"}
	for name, d := range map[string]driver.Driver{
		"no auditor": &recorder{}, "too large": &hoarder{size: 3 * driver.MaxInventoryBytes},
	} {
		if _, err := serve(t, driver.Handler(d)).Inventory(t.Context(), p); !errors.Is(err, errors.ErrUnsupported) {
			t.Errorf("%s: %v", name, err)
		}
	}
	c := serve(t, driver.Handler(&hoarder{size: driver.MaxInventoryBytes}))
	inventory, err := c.Inventory(t.Context(), p)
	if err != nil || len(inventory) != driver.MaxInventoryBytes {
		t.Fatalf("got %d bytes, %v", len(inventory), err)
	}
	if differences, err := c.Audit(t.Context(), p, inventory); err != nil || len(differences) != 1000 {
		t.Errorf("got %d differences, %v", len(differences), err)
	}
}
