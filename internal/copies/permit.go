package copies

import (
	"fmt"

	"github.com/naradctl/naradctl-plane/transfer/store"
)

// Permit allows the deletion of one whole copy. Only Judge can make one, from a linearizable read. The zero value
// allows nothing.
type Permit struct {
	copy            store.Copy
	grounds, detail string
}

// OperatorsCommand is the grounds of a discard.
const OperatorsCommand = "operator's command"

// Deletion returns the permit of a verdict whose step is Delete, and otherwise the zero value.
func (v Verdict) Deletion() Permit { return v.deletion }

// Discard returns the permit for an operator's command, or the zero value if the verdict has a Refusal.
func (v Verdict) Discard() Permit { return v.discard }

// Copy returns the copy that may be deleted, or false if there is none.
func (p Permit) Copy() (store.Copy, bool) { return p.copy, p.grounds != "" }

// Evidence describes the fact that allows the deletion, such as "audited move" and "move 12 to node-2".
func (p Permit) Evidence() (grounds, detail string) { return p.grounds, p.detail }

func (p Permit) String() string { return p.grounds + ": " + p.detail }

// withPermits adds the permits that a verdict implies.
func withPermits(f Facts, v Verdict) Verdict {
	if !f.linearizable {
		return v
	}
	if v.Step == Delete {
		grounds, detail := groundsOf(f)
		v.deletion = Permit{f.Copy, grounds, detail}
	}
	if v.Refusal == "" {
		v.discard = Permit{f.Copy, OperatorsCommand, "cluster partition discard"}
	}
	return v
}

// groundsOf names the fact on which a copy is deleted.
func groundsOf(f Facts) (grounds, detail string) {
	m, d := f.Arrival, f.Departure
	switch {
	case m.Move.Value != 0 && f.Copy.Place != store.Staged:
		return "redundant", fmt.Sprintf("move %d was rolled back unchanged, and %s serves the original",
			m.Move.Value, m.Source.Value)
	case m.Move.Value != 0:
		return "redundant", fmt.Sprintf("the staged copy of move %d holds no data that is needed", m.Move.Value)
	case f.Topic == Missing:
		return "topic deleted", f.Absence.Value.String()
	}
	detail = fmt.Sprintf("move %d to %s", d.Move.Value, d.Destination)
	if d.Evicted.Value != "" {
		detail += ", deleted early " + d.Evicted.Value
	}
	switch {
	case d.Salvaged.Value:
		return "salvaged", detail
	case d.Audit.Value.State.Passed():
		return "audited move", detail
	}
	return "move without an audit", detail
}
