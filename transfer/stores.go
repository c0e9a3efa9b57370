package transfer

import (
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/extension"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// stores returns the optional interfaces of n.Store itself, which may consist of several stores.
func (n *Node) stores() *extension.Abilities {
	if n.resolved != nil {
		return n.resolved
	}
	return extension.Resolve(n.Store)
}

// storeOf returns the optional interfaces of the store that holds p. After an error, each interface is nil.
func (n *Node) storeOf(p cluster.PartitionID) (*extension.Abilities, error) {
	return n.stores().For(p)
}

// abilitiesOf returns the optional interfaces of the store that holds p. If that store is missing, each one is nil.
func (n *Node) abilitiesOf(p cluster.PartitionID) *extension.Abilities {
	st, _ := n.storeOf(p)
	return st
}

// requireReplicating is like storeOf, but fails unless p's store supports preflight checks and warm moves.
func (n *Node) requireReplicating(p cluster.PartitionID) (*extension.Abilities, error) {
	st, err := n.storeOf(p)
	if err == nil && st.Replicating == nil {
		err = cluster.Invalid("partition", "the store of partition %s has no preflight checks or warm moves", p)
	}
	return st, err
}

// CopiesOf returns the copies of one partition.
func CopiesOf(st store.PartitionStore, p cluster.PartitionID) ([]store.Copy, error) {
	return extension.Resolve(st).CopiesOf(p)
}

// activeCopy returns p's active copy, as opposed to a staged or quarantined one.
func (n *Node) activeCopy(p cluster.PartitionID) (store.Copy, bool, error) {
	copies, err := n.stores().CopiesOf(p)
	for _, c := range copies {
		if c.Place == store.Active {
			return c, true, err
		}
	}
	return store.Copy{}, false, err
}
