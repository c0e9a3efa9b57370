package transfer

import (
	"maps"
	"slices"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer/move"
)

// ObservedNodes returns the nodes whose records the mover holds, in order.
func (m *Mover) ObservedNodes() []cluster.NodeID {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Sorted(maps.Keys(m.mu.nodes))
}

// ObserveNodeRemoved drops the record of a node that has left the cluster. It keeps this node's own record, and one
// that a queued move needs for its start. Running moves have their own copy.
func (m *Mover) ObserveNodeRemoved(id cluster.NodeID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	n, known := m.mu.nodes[id]
	if !known || id == m.cfg.ID || m.queuedFromLocked(id) {
		return
	}
	delete(m.mu.nodes, id)
	m.pools.forget(n.Address)
}

func (m *Mover) queuedFromLocked(source cluster.NodeID) bool {
	for _, a := range m.mu.next {
		if a.Owner == source {
			return true
		}
	}
	for _, states := range m.mu.journaled {
		if slices.ContainsFunc(states, func(st move.State) bool { return st.Source == source }) {
			return true
		}
	}
	return false
}
