package transfer

import (
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/extension"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// storeOf returns the store that keeps p, which is st unless st dispatches to several.
func storeOf(st store.PartitionStore, p cluster.PartitionID) (store.PartitionStore, error) {
	if r, ok := st.(extension.Dispatcher); ok {
		return r.StoreOf(p)
	}
	return st, nil
}

// optional returns the store that keeps p if it implements the optional interface T.
func optional[T any](st store.PartitionStore, p cluster.PartitionID) (T, bool, error) {
	st, err := storeOf(st, p)
	implementation, ok := st.(T)
	return implementation, ok && err == nil, err
}
