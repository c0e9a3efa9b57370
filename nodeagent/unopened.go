package nodeagent

import (
	"path/filepath"
	"slices"

	"github.com/naradctl/naradctl-plane/transfer"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// mayBeInUnopenedStore reports whether a marker's copy may be unlisted only because its store is not configured. The
// Reclaimer would take such a copy for deleted, and drop the marker and the move's outcome, even before the audit.
func (a *Agent) mayBeInUnopenedStore(m transfer.Marker) bool {
	topic, known := a.topic(m.Partition.Topic)
	if a.deps.UnopenedStores == nil || known && topic.Store == "" {
		return false
	}
	listed, _ := a.store.CopiesOf(m.Partition) // the Reclaimer reports an error
	if slices.ContainsFunc(listed, func(c store.Copy) bool { return c.Identity == m.Identity }) {
		return false
	}
	return slices.ContainsFunc(a.deps.UnopenedStores(), func(dir string) bool {
		return !known || filepath.Base(dir) == topic.Store // a store's directory has the store's name
	})
}
