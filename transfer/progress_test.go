package transfer

import (
	"testing"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/transfer/move"
)

// idleRun returns a run whose loop is not started.
func idleRun(m *Mover) *run {
	m.cfg.Log, m.cfg.Runtime = zap.NewNop(), Goroutines()
	return newRun(m, move.State{})
}

// An earlier attempt's error is shown until the current attempt copies data.
func TestProgressClearsOldError(t *testing.T) {
	r := idleRun(&Mover{})
	r.snapshot.Store(&move.State{Phase: move.Copying, LastError: "connection refused"})
	if p := r.progress(); p.LastError == "" {
		t.Error("the previous error was cleared before any data was copied")
	}
	r.meter.passBytes.Store(1)
	if p := r.progress(); p.LastError != "" {
		t.Errorf("a running copy still reports %q", p.LastError)
	}
}
