package transfer

import (
	"fmt"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/destroy"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

func (r *Reclaimer) hold(c store.Copy) (left time.Duration, evicted string) {
	if r.Holder == nil {
		return 0, ""
	}
	return r.Holder.Hold(c)
}

// evidence returns what justifies deleting a marker's copy. An audit that has not passed justifies nothing.
func (r *Reclaimer) evidence(m Marker, c store.Copy) destroy.Evidence {
	move := fmt.Sprintf("move %d to %s", m.MoveID, m.Destination)
	if _, evicted := r.hold(c); evicted != "" {
		move += ", deleted early " + evicted
	}
	switch {
	case m.Salvaged:
		return destroy.Salvaged(move)
	case m.Audit.Passed():
		return destroy.Audited(move)
	case m.Audit == cluster.AuditNone:
		return destroy.NotAudited(move)
	}
	return destroy.Evidence{}
}
