package extension_test

import (
	"errors"
	"reflect"
	"slices"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/extension"
	"github.com/naradctl/naradctl-plane/nodeagent/directory"
	"github.com/naradctl/naradctl-plane/nodeagent/partitionlog"
	"github.com/naradctl/naradctl-plane/nodeagent/stores"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// namesOf lists the exported fields of a that are set.
func namesOf(a *extension.Abilities) (names []string) {
	for field, value := range reflect.ValueOf(*a).Fields() {
		if field.IsExported() && !value.IsNil() {
			names = append(names, field.Name)
		}
	}
	return names
}

// A field that Resolve omits would silently disable a feature.
func TestEveryAbilityIsResolved(t *testing.T) {
	found := slices.Concat(
		namesOf(extension.Resolve(new(partitionlog.Store))), namesOf(extension.Resolve(new(directory.Store))))
	for field := range reflect.TypeFor[extension.Abilities]().Fields() {
		if field.IsExported() && !slices.Contains(found, field.Name) {
			t.Errorf("no built-in store has the ability %s", field.Name)
		}
	}
}

// volatile is another program's store with one optional interface.
type volatile struct {
	stores.Other
	store.Volatile
}

// dispatcher is another program's store that consists of several.
type dispatcher struct {
	store.PartitionStore
	member store.PartitionStore
	err    error
}

func (d dispatcher) StoreOf(cluster.PartitionID) (store.PartitionStore, error) {
	return d.member, d.err
}

// overriding is another program's wrapper that chooses the stores itself.
type overriding struct{ *stores.Stores }

func (overriding) StoreOf(cluster.PartitionID) (store.PartitionStore, error) { return volatile{}, nil }

func TestForFindsThePartitionsStore(t *testing.T) {
	combined := func(name string) *stores.Stores {
		return stores.New(new(partitionlog.Store), map[string]stores.Other{"volatile": volatile{}},
			func(cluster.TopicID) (cluster.Topic, bool) { return cluster.Topic{Store: name}, true })
	}
	for name, tc := range map[string]struct {
		st    store.PartitionStore
		fails bool
	}{
		"single":            {st: volatile{}},
		"composite":         {st: combined("volatile")},
		"wrapped composite": {st: struct{ *stores.Stores }{combined("volatile")}},
		"overriding":        {st: overriding{combined("other")}},
		"dispatcher":        {st: dispatcher{member: volatile{}}},
		"missing store":     {st: combined("other"), fails: true},
		"failed dispatcher": {st: dispatcher{member: volatile{}, err: errors.New("unknown")}, fails: true},
	} {
		want := []string{"Store", "Volatile"}
		if tc.fails {
			want = nil
		}
		got, err := extension.Resolve(tc.st).For(cluster.PartitionID{Topic: 1})
		if !slices.Equal(namesOf(got), want) || (err != nil) != tc.fails {
			t.Errorf("%s: got %v and the error %v, want %v", name, namesOf(got), err, want)
		}
	}
}
