package report

import (
	"fmt"
	"path"
	"strings"

	"github.com/naradctl/naradctl-plane/controller/internal/drain"
	"github.com/naradctl/naradctl-plane/controller/internal/snapshot"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
)

// checkMissingStores reports the directories in which a node had copies, and that it no longer finds. For a leaving
// node, checkDrains reports them as a blocker.
func (s status) checkMissingStores(n cluster.Node) {
	if len(s.Live.Sessions[n.ID].MissingStores()) > 0 && !n.Decommissioning() {
		f := s.add(degraded, Cause(drain.MissingStore), cmdline.None, "%s", missingStoreText(s.Cluster, n.ID))
		f.Node = string(n.ID)
	}
}

func missingStoreText(c *snapshot.Cluster, id cluster.NodeID) string {
	var problems []string
	for _, need := range c.Live.Sessions[id].MissingStores() {
		problems = append(problems, need.GetDoubt())
	}
	return fmt.Sprintf("on node %s, %s", id, strings.Join(problems, "; "))
}

// isStoreMissing reports whether a node lacks the directory of a store, which is named after the store.
func isStoreMissing(c *snapshot.Cluster, id cluster.NodeID, store string) bool {
	for _, need := range c.Live.Sessions[id].MissingStores() {
		if path.Base(need.GetDirectory()) == store {
			return true
		}
	}
	return false
}
