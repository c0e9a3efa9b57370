package report

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// checkRescuedCopies reports the copies that a node keeps because the source of their move may have lost writes. The
// owner has accepted other writes since, so only an operator can merge the two.
func (s status) checkRescuedCopies(n cluster.Node, r *planev1.HeartbeatRequest) {
	for _, c := range r.GetRescuedCopies() {
		p := wire.PartitionFromProto(c.GetPartition())
		topic, exists := s.Topics[p.Topic]
		if !exists {
			continue
		}
		adopt := fmt.Sprintf("naradctl-plane store adopt rescued-%d --store %s --node %s --dir %s --start",
			c.GetIdentity(), topic.Store, n.ID, shellWord(c.GetDirectory()))
		discard := fmt.Sprintf("naradctl-plane cluster partition discard %s --from %s --copy %d",
			s.Name(p), n.ID, c.GetIdentity())
		advice := "start it as another topic and take what is missing"
		if !s.ownerInDoubt(p) {
			advice += fmt.Sprintf(", or delete it with %q", discard)
		}
		f := s.add(degraded, causeWritesLost, adopt, "partition %s may lack acknowledged writes: %s; node %s keeps "+
			"the move's copy in %s: %s", s.Name(p), c.GetReason(), n.ID, c.GetDirectory(), advice)
		f.Node = string(n.ID)
	}
}

// isRescued reports whether a heartbeat lists c as a rescued copy.
func isRescued(r *planev1.HeartbeatRequest, c *planev1.SetAsideCopy) bool {
	return slices.ContainsFunc(r.GetRescuedCopies(), func(k *planev1.SetAsideCopy) bool {
		return k.GetIdentity() == c.GetIdentity() &&
			wire.PartitionFromProto(k.GetPartition()) == wire.PartitionFromProto(c.GetPartition())
	})
}

var plainWord = regexp.MustCompile(`^[\w./-]+$`)

// shellWord quotes text for a POSIX shell if necessary.
func shellWord(text string) string {
	if plainWord.MatchString(text) {
		return text
	}
	return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
}
