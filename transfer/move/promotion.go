package move

import (
	"fmt"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// promotion returns the inputs from which the controllers would decide a forced promotion of the data staged so far.
func (s State) promotion() cluster.Promotion {
	return cluster.Promotion{
		Source: cluster.Node{
			ID: s.Source, Status: cluster.NodeDead, Incarnation: s.DeadIncarnation,
			Maintenance: s.SourceInMaintenance, DeadHWMsUnknown: s.SourceUnreported,
		},
		DeadHWM: s.DeadHWM, Incarnation: s.SourceIncarnation, End: s.StagedHWM, ReadHWM: s.ReadHWM,
		AcceptLoss: s.AcceptLoss,
	}
}

// outlook describes what will happen to the copy of a dead source after force_promote_after.
func (c *stepper) outlook() string {
	dead := fmt.Sprintf("source %s is dead", c.s.Source)
	switch gate, reason := c.s.promotion().Refusal(); {
	case c.in.Service:
		return dead + ", and a service's copy is never promoted without its source"
	case gate == cluster.GateCompleteness:
		// Leave out the gate's reason. It states where the copy ends, which is exact only once the copy is finalized.
		return dead + ", and the copy may lack records; an incomplete copy is not promoted automatically"
	case gate != "":
		return dead + ", and the copy is not promoted: " + reason
	}
	return fmt.Sprintf("%s; promotion after %s", dead, c.in.Settings.ForcePromoteAfter)
}

// noteStaged updates StagedHWM after a measurement.
func (s *State) noteStaged(m Measured) {
	if m.Missing == 0 {
		s.StagedHWM = m.HWM
	} else if s.StagedHWM >= m.HWM {
		s.StagedHWM = 0 // staged bytes were discarded
	}
}
