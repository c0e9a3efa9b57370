package directory

import (
	"cmp"
	"fmt"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// discardAdvice returns a suffix for the refusal of a path that a quarantined copy occupies, such as an old copy of a
// released topic. Only an operator can end such a copy. It returns "" for any other copy.
func (c listedCopy) discardAdvice() string {
	if c.where.place != store.Quarantined {
		return ""
	}
	node, effect := c.owner.opts.nodeName(), "deletes it"
	if at := c.files(""); at.inPlace() && !c.Shared { // see removeAdopted
		effect = "gives it up, after which you can rename or delete its directory"
	}
	return fmt.Sprintf("; %q says why that old copy is kept, and if you do not need it, %q %s",
		cmdline.PartitionCopies.With("--from", node),
		cmdline.PartitionDiscard.With(c.Name, "--from", node, "--copy", c.Identity), effect)
}

// explainRetainedCopy returns a suffix for the refusal of a path, if it is the fence or the fenced directory of a
// quarantined copy. Otherwise it returns fallback.
func (s *Store) explainRetainedCopy(path, fallback string) string {
	for _, c := range s.adoptedCopies() {
		at := c.files("")
		occupies := at.away == path || at.data == path && !c.Shared
		if advice := c.discardAdvice(); occupies && advice != "" && exists(at.away) {
			return fmt.Sprintf(": the agent keeps a copy of %s in %s%s", c.Name, at.away, advice)
		}
	}
	return fallback
}

// nodeName returns the node's ID for a suggested command. Without one, the operator fills it in.
func (o *Options) nodeName() cluster.NodeID { return cmp.Or(o.Node, "NODE") }
