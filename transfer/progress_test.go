package transfer

import (
	"testing"

	"github.com/naradctl/naradctl-plane/transfer/move"
)

// An earlier attempt's error is shown until the current attempt copies data.
func TestOldErrorGoesWhenBytesCome(t *testing.T) {
	r := &run{m: &Mover{}}
	r.snapshot.Store(&move.State{Phase: move.Copying, LastError: "connection refused"})
	if p := r.progress(); p.LastError == "" {
		t.Error("an attempt that has copied nothing hides what went wrong before")
	}
	r.passBytes.Store(1)
	if p := r.progress(); p.LastError != "" {
		t.Errorf("a copy that runs says %q", p.LastError)
	}
}
