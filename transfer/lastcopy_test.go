package transfer

import (
	"errors"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/copies"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// withoutTopic dispatches to several stores, and knows neither a partition's topic nor a copy of it.
type withoutTopic struct{ store.PartitionStore }

func (withoutTopic) StoreOf(cluster.PartitionID) (store.PartitionStore, error) {
	return nil, errors.New("the store is not known")
}

// A crash can leave a move's journal entries without its copy, and the topic can be deleted during the inquiry.
func TestRescueWithoutAStoreIsRetried(t *testing.T) {
	r := &run{m: &Mover{}}
	r.m.cfg.Store = withoutTopic{}
	lost := copies.Arrival{Move: 9, Complete: true, FromSource: copies.Lost}
	step, err := r.inquire(t.Context(), copies.Facts{Copy: store.Copy{Place: store.Staged}, Arrival: lost})
	if err == nil || step == copies.Delete {
		t.Errorf("got %s, %v", step, err)
	}
}
