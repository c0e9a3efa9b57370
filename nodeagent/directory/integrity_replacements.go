package directory

import (
	"sync"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/extension"
)

// replacementLog holds the replacements of files that the cluster has not recorded as events yet. record.ReplacedAt
// makes each entry durable. The zero value is empty, and it is safe for concurrent use.
type replacementLog struct {
	pending sync.Map // from cluster.PartitionID to extension.Replacement
}

var _ extension.ReplacementSource = (*Store)(nil)

// Replacements implements extension.ReplacementSource.
func (s *Store) Replacements(limit int) (out []extension.Replacement) {
	for _, r := range s.integrity.replacements.pending.Range {
		if len(out) == limit {
			break
		}
		out = append(out, r.(extension.Replacement))
	}
	return out
}

// ForgetReplacement implements extension.ReplacementSource. The next Look updates the record.
func (s *Store) ForgetReplacement(r extension.Replacement) {
	s.integrity.replacements.pending.CompareAndDelete(r.Partition, r)
}

// load lists the replacement that an active copy's record holds, if any.
func (l *replacementLog) load(ps *partitionState, r record) {
	if r.ReplacedAt != 0 {
		l.pending.Store(ps.p, extension.Replacement{
			Partition: ps.p, Directory: ps.files(r).data, At: time.Unix(r.ReplacedAt, 0),
		})
	}
}

// add notes that the agent has accepted other files as the active copy's. The caller holds ps.opMu, and syncs the
// record.
func (l *replacementLog) add(ps *partitionState) {
	ps.updateLater(func(r *record) { r.ReplacedAt = time.Now().Unix() })
	l.load(ps, ps.current())
}

func (l *replacementLog) has(p cluster.PartitionID) bool {
	_, pending := l.pending.Load(p)
	return pending
}

// clearRecorded removes a replacement from the record once it has become an event. The caller holds ps.opMu.
func (l *replacementLog) clearRecorded(ps *partitionState, r record) {
	if r.ReplacedAt != 0 && !l.has(ps.p) {
		ps.updateLater(func(r *record) { r.ReplacedAt = 0 })
	}
}
