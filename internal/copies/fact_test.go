package copies

import (
	"context"
	"errors"
	"math/rand/v2"
	"reflect"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// fieldsOf returns the index of each fact in Facts and of each group of them, by name.
func fieldsOf() map[string][]int {
	fields := map[string][]int{}
	for _, outer := range reflect.VisibleFields(reflect.TypeFor[Facts]()) {
		if !outer.IsExported() {
			continue
		}
		fields[outer.Name] = outer.Index
		if outer.Name == "Departure" || outer.Name == "Arrival" {
			for _, inner := range reflect.VisibleFields(outer.Type) {
				fields[outer.Name+"."+inner.Name] = []int{outer.Index[0], inner.Index[0]}
			}
		}
	}
	return fields
}

// TestI9AForgottenFactPermitsNothing resets each field in turn, including any that is added later.
func TestI9AForgottenFactPermitsNothing(t *testing.T) {
	random, fields := rand.New(rand.NewPCG(3, 4)), fieldsOf()
	if len(fields) < 30 {
		t.Fatalf("only these fields were found: %v", fields)
	}
	for range 20_000 {
		var names []string
		f := factsWith(func(name string) bool {
			holds := random.IntN(6) == 0
			if holds {
				names = append(names, name)
			}
			return holds
		})
		before := Judge(f)
		if before.Incomplete {
			t.Fatalf("%q: %s", names, before.Reason)
		}
		for name, index := range fields {
			forgetful := f
			reflect.ValueOf(&forgetful).Elem().FieldByIndex(index).SetZero()
			switch after, none := Judge(forgetful), (Permit{}); {
			case before.Deletion() == none && after.Deletion() != none:
				t.Fatalf("%q: without %s, the copy may be deleted", names, name)
			case before.Discard() == none && after.Discard() != none:
				t.Fatalf("%q: without %s, the copy may be discarded", names, name)
			}
		}
	}
}

type controllers struct{ err error }

func (c controllers) ReadMove(context.Context, cluster.PartitionID, cluster.MoveID) (MoveView, error) {
	return MoveView{}, c.err
}

func TestI9OnlyASuccessfulReadAndARecordedDeletionPermit(t *testing.T) {
	_, read, _ := Read(t.Context(), controllers{}, cluster.PartitionID{}, 0)
	_, failed, _ := Read(t.Context(), controllers{errors.New("no leader")}, cluster.PartitionID{}, 0)
	cached, deleted := View{Service: Known(false), Busy: Known(false)}, cluster.Absence{Fate: cluster.FateDeleted}
	for name, view := range map[string]View{
		"deleted":           cached.With(read).WithAbsence(deleted, false),
		"not asked why":     cached.With(read),
		"asked before read": cached.WithAbsence(deleted, false).With(read),
		"failed read":       cached.With(failed).WithAbsence(deleted, false),
		"made up":           cached.With(Reading{}).WithAbsence(deleted, false),
	} {
		f := view.Of("me", store.Copy{Place: store.Quarantined, Identity: 7})
		f.Arrival, f.Departure = NoArrival(), NoDeparture()
		if _, permitted := Judge(f).Deletion().Copy(); permitted != (name == "deleted") {
			t.Errorf("%s: permitted is %t", name, permitted)
		}
	}
}
