package fsm

import (
	"github.com/naradctl/naradctl-plane/internal/cluster"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
)

// checkShards validates the directories that a new topic imports, if any.
func checkShards(c *storagev1.CreateTopic) *cluster.Error {
	switch n := len(c.GetDirectories()); {
	case n == 0:
		return nil
	case c.GetStore() == "":
		return cluster.Invalid("store", "the log cannot import directories: choose another store")
	case n != len(c.GetOwners()) || c.GetAdopted() != nil:
		return cluster.Invalid("shards", "each partition needs exactly one directory")
	}
	for _, dir := range c.GetDirectories() {
		if err := cluster.ValidateDirectory(dir); err != nil {
			return cluster.AsError(err)
		}
	}
	return nil
}

// keepImported restores the mark of a topic that was recovered from the claim of a downgraded agent, which omits it.
func (st *state) keepImported(claimed cluster.Topic) {
	if t, ok := st.topics[claimed.ID]; ok && claimed.Imported && !t.Imported {
		t.Imported = true
		st.putTopic(t)
	}
}

// checkStillSupported refuses the freeze of an imported shard whose target was downgraded during the move. A stranded
// shard may return regardless, because the shard is down until then.
func (st *state) checkStillSupported(a cluster.Assignment) *cluster.Error {
	if a.Failure.Stranded {
		return nil
	}
	return st.topics[a.Partition.Topic].CheckSupport(st.nodes[a.Target])
}
