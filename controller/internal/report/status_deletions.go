package report

import (
	"strings"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// checkDeletions reports the copies that a node keeps failing to delete.
func (s status) checkDeletions(n cluster.Node, r *planev1.HeartbeatRequest) {
	for _, failure := range Copies(r).GetFailedDeletions() {
		s.add(degraded, causeDeletionFailed, hostRemedy(n, failure),
			"node %s cannot delete an old copy, and keeps trying: %s", n.ID, failure.GetDetail()).Node = string(n.ID)
	}
}

// noteForeignFiles names the directories in which a node has preserved the files of old copies that no move has copied.
// The cluster does not need these files, so the verdict stays as it is.
func (s status) noteForeignFiles(n cluster.Node, r *planev1.HeartbeatRequest) {
	if dirs := Copies(r).GetForeignDirectories(); len(dirs) > 0 {
		s.note("node %s has set aside files that were in a database's directory and did not move, in %s; "+
			"move or delete them", n.ID, strings.Join(dirs, ", ")).Node = string(n.ID)
	}
}
