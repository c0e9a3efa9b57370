package dbhost

import (
	"encoding/json"
	"slices"
	"testing"
)

func TestMissingCompanionsAreOfferedToTheNextHost(t *testing.T) {
	h, want := Host{StateDir: t.TempDir()}, []string{"dump@nowhere.timer"}
	if err := h.ExpectCompanions("/db", want); err != nil {
		t.Fatal(err)
	}
	spec, err := json.Marshal(h.OfferCompanions("/db"))
	if got := h.CompareCompanions(spec); err != nil || !slices.Equal(got, want) {
		t.Errorf("the next host lacks %q, %v", got, err)
	}
	// An older source offers none.
	if err := h.ExpectCompanions("/db", h.CompareCompanions([]byte("{}"))); err != nil {
		t.Fatal(err)
	}
	if got := h.MissingCompanions("/db"); len(got) > 0 {
		t.Errorf("%q remain from an earlier move", got)
	}
}
