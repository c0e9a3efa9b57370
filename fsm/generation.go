package fsm

import (
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/feature"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
)

// GenerationLevel is the feature level from which the generations of data directories are recorded.
const GenerationLevel = Level(feature.Generations)

// recordGenerations raises the generations of the nodes' current incarnations. It creates no revision, so it wakes no
// watch.
func (st *state) recordGenerations(c *storagev1.RecordGenerations) Result {
	for _, g := range c.GetNodes() {
		n, ok := st.nodes[cluster.NodeID(g.GetNodeId())]
		if ok && n.Incarnation == cluster.Incarnation(g.GetIncarnation()) && g.GetGeneration() > st.generations[n.ID] {
			st.generations[n.ID] = g.GetGeneration()
			st.set(keyString(prefixGeneration, string(n.ID)), value64(g.GetGeneration()))
		}
	}
	return Result{}
}

func (st *state) dropGeneration(id cluster.NodeID) {
	if _, ok := st.generations[id]; ok {
		delete(st.generations, id)
		st.delete(keyString(prefixGeneration, string(id)))
	}
}

// Generation returns the latest recorded generation of a node's data directory, or zero. A directory with a lower one
// was rolled back.
func (r Reader) Generation(id cluster.NodeID) uint64 { return r.st.generations[id] }
