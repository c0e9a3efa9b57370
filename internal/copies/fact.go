package copies

import (
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// Fact is a value that must be gathered explicitly. The zero Fact means "not gathered", and never allows a deletion.
type Fact[T any] struct {
	Value    T
	gathered bool
}

// Known returns a fact that was gathered.
func Known[T any](value T) Fact[T] { return Fact[T]{Value: value, gathered: true} }

// NoArrival describes a copy that no incomplete move has written.
func NoArrival() Arrival {
	return Arrival{
		Move: Known[cluster.MoveID](0), Source: Known[cluster.NodeID](""), Content: Known(Nothing),
		Guarded: Known(false), Adopted: Known(false),
	}
}

// NoDeparture describes a copy that no move has read.
func NoDeparture() Departure {
	no, none := Known(false), Known("")
	return Departure{
		Move: Known[cluster.MoveID](0), Outcome: Known[*cluster.Outcome](nil), Audit: Known(cluster.Audit{}),
		Stalled: none, Refused: no, Salvaged: no, Restored: no, Damage: none, Held: no, Evicted: none, Returning: no,
	}
}

// requirement names a fact for an operator, and records whether it was gathered.
type requirement struct {
	name     string
	gathered bool
}

func firstMissing(required []requirement) string {
	for _, r := range required {
		if !r.gathered {
			return r.name
		}
	}
	return ""
}

// lacksInView names the first missing fact about the copy's partition, or returns "".
func (f Facts) lacksInView() string {
	return firstMissing([]requirement{
		{"whether its topic exists", f.Topic != Unknown && (f.Topic == Exists) == (f.Assignment != nil)},
		{"why its topic is missing", f.Topic != Missing || f.Absence.gathered && f.Uncovered.gathered},
		{"whether a move is using it", f.Busy.gathered},
		{"the owner's health", f.OwnerDamaged.gathered},
		{"the audit of its return", f.ReturnUnaudited.gathered},
	})
}

// lacksInRecords names the first missing fact that comes from the node's own records, or returns "".
func (f Facts) lacksInRecords() string {
	d, m := f.Departure, f.Arrival
	return firstMissing([]requirement{
		{"this node's name", f.Self != ""},
		{"where the copy is", f.Copy != store.Copy{}},
		{"its kind of store", f.Service.gathered},
		{"the move that read it", d.Move.gathered && d.Outcome.gathered},
		{"its audit", d.Audit.gathered && d.Stalled.gathered && d.Refused.gathered},
		{"its salvage", d.Salvaged.gathered && d.Restored.gathered && d.Damage.gathered},
		{"how long it is held", d.Held.gathered && d.Evicted.gathered && d.Returning.gathered},
		{"the move that wrote it", m.Move.gathered && m.Source.gathered},
		{"what it holds", m.Content.gathered && m.Guarded.gathered && m.Adopted.gathered},
	})
}
