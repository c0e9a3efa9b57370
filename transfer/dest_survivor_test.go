package transfer

import (
	"errors"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// withoutTopic dispatches to several stores, and knows neither a partition's topic nor a copy of it.
type withoutTopic struct{ store.PartitionStore }

func (withoutTopic) StoreOf(cluster.PartitionID) (store.PartitionStore, error) {
	return nil, errors.New("the store is not known")
}

// A crash can leave a move's journal entries without its copy, and the topic can be deleted during the inquiry.
func TestRescueWithoutAStoreIsRetried(t *testing.T) {
	r := &survivor{inbound: &inbound{m: &Mover{}}}
	r.m.cfg.Store = withoutTopic{}
	if err := r.rescue(t.Context(), "the source was lost"); err == nil {
		t.Error("a copy whose store cannot be found counts as kept")
	}
}

// lookupFails has a staged copy, and cannot tell which of its stores keeps it.
type lookupFails struct {
	withoutTopic
	staged store.Copy
}

func (s lookupFails) Copies() ([]store.Copy, error) { return []store.Copy{s.staged}, nil }

func TestACopyIsNotTakenForEmptyWhileItsStoreCannotBeFound(t *testing.T) {
	c := store.Copy{Partition: cluster.PartitionID{Topic: 1}, Place: store.Staged, Identity: 9, Bytes: 1}
	m := &Mover{}
	m.cfg.Store, m.cfg.Journal = lookupFails{staged: c}, completeCopy{}
	if !m.MayBeLast(c) {
		t.Error("the copy counts as empty")
	}
}
