package transfer

import (
	"testing"

	"github.com/naradctl/naradctl-plane/transfer/move"
)

// An earlier attempt's error is shown until the current attempt copies data.
func TestProgressClearsOldError(t *testing.T) {
	r := &run{m: &Mover{}}
	r.snapshot.Store(&move.State{Phase: move.Copying, LastError: "connection refused"})
	if p := r.progress(); p.LastError == "" {
		t.Error("the previous error was cleared before any data was copied")
	}
	r.passBytes.Store(1)
	if p := r.progress(); p.LastError != "" {
		t.Errorf("a running copy still reports %q", p.LastError)
	}
}
