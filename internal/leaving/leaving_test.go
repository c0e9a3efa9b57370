package leaving

import (
	"slices"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/copies"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// inventory returns a node with one old copy, which is audited and confirmed unless change says otherwise.
func inventory(change func(*Inventory, *copies.Facts)) Inventory {
	f := copies.View{Topic: copies.Exists}.Of("a", store.Copy{Place: store.Active, Identity: 5})
	f.Arrival, f.Departure = copies.NoArrival(), copies.NoDeparture()
	d := &f.Departure
	d.Move.Value, d.Audit.Value.State, d.Confirmed = 7, cluster.AuditPassed, true
	d.Outcome.Value = &cluster.Outcome{Kind: cluster.OutcomeFlipped, Opened: true}
	inv := Inventory{OwnersAsked: true}
	change(&inv, &f)
	inv.Copies = []Copy{{f, copies.Judge(f)}}
	return inv
}

func staged(f *copies.Facts, content copies.Content) {
	f.Copy.Place, f.Departure = store.Staged, copies.NoDeparture()
	f.Arrival.Move.Value, f.Arrival.Content.Value = 5, content
}

func TestI11Needs(t *testing.T) {
	type facts = *copies.Facts
	for name, c := range map[string]struct {
		want   Kind
		change func(*Inventory, facts)
	}{
		"audited and confirmed":   {"", func(*Inventory, facts) {}},
		"quarantined by a return": {"", func(_ *Inventory, f facts) { f.Copy.Place = store.Quarantined }},
		"a move without an audit": {"", func(_ *Inventory, f facts) { f.Departure.Audit.Value = cluster.Audit{} }},
		"an empty staged copy":    {"", func(_ *Inventory, f facts) { staged(f, copies.Nothing) }},
		"a released topic": {"", func(_ *Inventory, f facts) {
			f.View = f.WithAbsence(cluster.Absence{Fate: cluster.FateReleased}, false)
			f.Copy.Place, f.Departure.Outcome.Value = store.Quarantined, nil
		}},
		"a target":        {Partitions, func(inv *Inventory, _ facts) { inv.Assigned = true }},
		"a slow request":  {Requests, func(inv *Inventory, _ facts) { inv.Accepting = true }},
		"a queued record": {Queue, func(inv *Inventory, _ facts) { inv.Queued = 1 }},
		"an old answer":   {Confirmation, func(inv *Inventory, _ facts) { inv.OwnersAsked = false }},
		"not opened":      {Confirmation, func(_ *Inventory, f facts) { f.Departure.Outcome.Value.Opened = false }},
		"adopted data without an answer": {Confirmation, func(_ *Inventory, f facts) {
			f.Departure.Confirmed, f.Departure.Held.Value = false, true
		}},
		"no answer for a long time": {Confirmation, func(_ *Inventory, f facts) {
			f.Departure.Confirmed, f.Departure.Stalled.Value = false, "no answer"
		}},
		"a stalled audit": {Audit, func(_ *Inventory, f facts) {
			f.Departure.Audit.Value.State, f.Departure.Stalled.Value = cluster.AuditPending, "no answer"
		}},
		"a failed audit": {Audit, func(_ *Inventory, f facts) { f.Departure.Audit.Value.State = cluster.AuditFailed }},
		"staged records": {StagedCopy, func(_ *Inventory, f facts) { staged(f, copies.Records) }},
		"a guarded standby": {StagedCopy, func(_ *Inventory, f facts) {
			staged(f, copies.Nothing)
			f.Arrival.Guarded.Value = true
		}},
		"a forced promotion": {OtherCopy, func(_ *Inventory, f facts) {
			f.Departure.Outcome.Value.Kind = cluster.OutcomeForced
		}},
		"a forgotten move": {OtherCopy, func(_ *Inventory, f facts) { f.Departure.Outcome.Value = nil }},
		"an outdated view": {OtherCopy, func(_ *Inventory, f facts) { f.Topic = copies.Unknown }},
	} {
		var got, want []Kind
		for _, need := range Needs(inventory(c.change)) {
			got = append(got, need.Kind)
		}
		if c.want != "" {
			want = []Kind{c.want}
		}
		if !slices.Equal(got, want) {
			t.Errorf("%s: the needs are %q, want %q", name, got, want)
		}
	}
}

func TestOnlyAStatementCoversTheCopiesOfARemovedNode(t *testing.T) {
	inv := inventory(func(_ *Inventory, f *copies.Facts) { f.Departure.Outcome.Value = nil })
	for seen, want := range map[cluster.Revision]bool{0: false, 4: false, 9: true} {
		if got := Finished(inv, cluster.Statement{Seen: seen}); got != want {
			t.Errorf("copy 5 and a statement at revision %d: finished is %t", seen, got)
		}
	}
	if inv.Queued = 1; Finished(inv, cluster.Statement{Seen: 9}) {
		t.Error("a statement covers a queued record")
	}
}
