package transfer

import (
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/copies"
	"github.com/naradctl/naradctl-plane/test/planted/trigger"
)

// The facts about an old copy lack its audit, which once meant "not audited".
//
//planted:bug facts-forget-audit tree blind
//planted:wrap Marker.departure
func forgetAudit(m Marker, outcome *cluster.Outcome) copies.Departure {
	d := m.realDeparture(outcome)
	d.Audit = copies.Departure{}.Audit
	trigger.Fire()
	return d
}
