package transfer

import (
	"fmt"
	"slices"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/copies"
	"github.com/naradctl/naradctl-plane/internal/extension"
	"github.com/naradctl/naradctl-plane/transfer/move"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// Facts adds what this node has recorded about a copy to the controllers' view of its partition. r knows the progress
// of audits and holds, and may be nil.
func (s *Source) Facts(r *Reclaimer, c store.Copy, v copies.View) (copies.Facts, error) {
	return s.cfg.facts(s, r, c, v)
}

// facts is the only function that gathers the input of copies.Judge. source is nil for a Mover, whose copies have no
// markers. After an error the result still describes the copy, but must not decide a step.
func (n *Node) facts(source *Source, r *Reclaimer, c store.Copy, v copies.View) (f copies.Facts, err error) {
	st, lookupErr := n.storeOf(c.Partition)
	v.Service = copies.Known(v.Service.Value || st.Volatile != nil)
	f = v.Of(n.ID, c)
	switch {
	case f.Queue():
		f.Arrival, f.Departure = copies.NoArrival(), copies.NoDeparture()
	case lookupErr != nil && n.mayHaveCopies(c.Partition): // only its store knows what a copy contains
		err = lookupErr
	case c.Place == store.Staged, v.Move != 0 && store.Identity(v.Move) == c.Identity:
		f.Departure = copies.NoDeparture()
		f.Arrival, err = n.arrival(c, st)
	case source != nil:
		f.Arrival = copies.NoArrival()
		f.Departure, err = source.departure(r, c, v)
	}
	return f, err
}

// mayHaveCopies reports whether any store has a copy of a partition, or cannot tell.
func (n *Node) mayHaveCopies(p cluster.PartitionID) bool {
	all, err := n.stores().CopiesOf(p)
	return err != nil || len(all) > 0
}

// viewOf converts a linearizable read of a move to the input of copies.Judge. Busy is always false, because that field
// does not affect which step Judge chooses.
func viewOf(id cluster.MoveID, outcome *cluster.Outcome, read copies.Reading) copies.View {
	v := copies.View{Move: id, Busy: copies.Known(false)}
	if outcome != nil {
		v.Outcomes = map[cluster.MoveID]cluster.Outcome{id: *outcome}
	}
	return v.With(read)
}

// arrival describes the move that wrote a copy, from its journal entries.
func (n *Node) arrival(c store.Copy, abilities *extension.Abilities) (copies.Arrival, error) {
	p, id := c.Partition, cluster.MoveID(c.Identity)
	m := copies.Arrival{Move: copies.Known(id)}
	st, err := n.journaledMove(p, id)
	if err != nil {
		return m, err
	}
	m.Source = copies.Known(st.Source)
	service := abilities.Volatile
	if service == nil {
		m.Guarded, m.Adopted = copies.Known(false), copies.Known(false)
		if abilities.LogKeeper != nil && c.Place == store.Staged && c.Bytes > 0 {
			m.Content = copies.Known(copies.Records)
		} else {
			m.Content = copies.Known(copies.Nothing)
		}
		return m, nil
	}
	origin, err := n.journaled(journalKey(copiedPrefix, p, id))
	if err != nil {
		return m, err
	}
	m.Adopted = copies.Known(string(origin) == copiedAdopted)
	switch staged := c.Place == store.Staged; { // the owner's confirmation covers a copy that was rolled back
	case staged && origin != nil:
		m.Content = copies.Known(copies.AllFiles)
	case staged && !st.Stats.Warm && (st.Reached || c.Bytes > 0):
		m.Content = copies.Known(copies.SomeFiles)
	default:
		m.Content = copies.Known(copies.Nothing)
	}
	guard, err := n.journaled(journalKey(guardPrefix, p, id))
	if err == nil {
		m.Guarded = copies.Known(guard != nil && service.FreezesInMemory())
	}
	return m, err
}

// journaled returns the value of a key, or nil.
func (n *Node) journaled(key string) ([]byte, error) {
	entries, err := n.Journal.Load(key)
	if err != nil {
		return nil, fmt.Errorf("load %s: %w", key, err)
	}
	return entries[key], nil
}

// journaledMove returns the saved state of a move to this node. It is zero if there is none.
func (n *Node) journaledMove(p cluster.PartitionID, id cluster.MoveID) (move.State, error) {
	b, err := n.journaled(journalKey(movePrefix, p, id))
	if b == nil {
		return move.State{}, err
	}
	return move.Decode(b)
}

// departure describes the move that read a copy, from the copy's markers.
func (s *Source) departure(r *Reclaimer, c store.Copy, v copies.View) (copies.Departure, error) {
	own := slices.DeleteFunc(s.MarkersOf(c.Partition), func(m Marker) bool { return m.Identity != c.Identity })
	m, outcome := deciding(own, v)
	if m.MoveID == 0 && v.Topic != copies.Exists {
		return s.formerDeparture(c)
	}
	if m.MoveID == 0 {
		return copies.NoDeparture(), nil
	}
	var d copies.Departure
	if r == nil {
		d = m.departureAtRest(outcome)
	} else {
		d = r.Departure(m, outcome)
		_, evicted := r.extraTime(c)
		d.Held, d.Evicted = copies.Known(r.Settled != nil && r.Settled(c)), copies.Known(evicted)
	}
	// Invariant I9: a later move or salvage of the same copy does not hide a failed audit.
	if i := slices.IndexFunc(own, Marker.auditFailed); i >= 0 && !m.auditFailed() {
		failed := own[i].departure(nil)
		d.Destination, d.Audit, d.NothingRestored = failed.Destination, failed.Audit, failed.NothingRestored
	}
	return d, nil
}

// deciding selects the marker that determines a copy's fate: the marker of v.Move, if v names a move. Otherwise it
// prefers the latest marker whose move ended without being cancelled, and then the latest marker. chosen is zero if no
// marker qualifies, and outcome is nil if v lacks the outcome of the chosen move.
func deciding(markers []Marker, v copies.View) (chosen Marker, outcome *cluster.Outcome) {
	for _, m := range slices.Backward(markers) {
		o, ended := v.Outcomes[m.MoveID]
		switch {
		case v.Move != 0 && m.MoveID != v.Move:
		case ended && o.Kind != cluster.OutcomeCancelled:
			return m, &o
		case chosen.MoveID != 0:
		case ended:
			chosen, outcome = m, &o
		default:
			chosen = m
		}
	}
	return chosen, outcome
}

// Departure describes a marker and the progress of its audit. outcome is nil if the node's view has none.
func (r *Reclaimer) Departure(m Marker, outcome *cluster.Outcome) copies.Departure {
	d := m.departure(outcome)
	progress := r.audits.get(m)
	d.Doubt, d.Stalled, d.Refused = r.Doubt(m), copies.Known(r.StalledAudit(m)), copies.Known(progress.refused)
	d.Returning = copies.Known(progress.returning)
	d.Confirmed = progress.confirmed && progress.doubt == "" && !progress.repeat
	return d
}

// departure returns what a marker itself records.
func (m Marker) departure(outcome *cluster.Outcome) copies.Departure {
	return copies.Departure{
		Move: copies.Known(m.MoveID), Destination: m.Destination, Outcome: copies.Known(outcome), Served: m.Served,
		Audit:    copies.Known(cluster.Audit{State: m.Audit, Detail: m.AuditDetail}),
		Salvaged: copies.Known(m.Salvaged), Restored: copies.Known(m.SalvageAt > 0), Damage: copies.Known(m.Damage),
		NothingRestored: m.NothingRestored,
	}
}

// departureAtRest describes a marker that no Reclaimer is auditing or holding.
func (m Marker) departureAtRest(outcome *cluster.Outcome) copies.Departure {
	d, no := m.departure(outcome), copies.Known(false)
	d.Stalled, d.Refused = copies.Known(""), no
	d.Held, d.Evicted, d.Returning = no, copies.Known(""), no
	return d
}

func (m Marker) auditFailed() bool { return m.Audit == cluster.AuditFailed }

// extraTime returns how much longer the Holder retains a copy, or why the Holder has evicted the copy.
func (r *Reclaimer) extraTime(c store.Copy) (left time.Duration, evicted string) {
	if r.Holder == nil {
		return 0, ""
	}
	return r.Holder.Hold(c)
}
