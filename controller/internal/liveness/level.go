package liveness

import (
	"github.com/naradctl/naradctl-plane/internal/feature"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// AgentHas reports whether the agent that sent a heartbeat has a behavior. It returns false for a nil heartbeat.
func AgentHas(heartbeat *planev1.HeartbeatRequest, f feature.Agent) bool {
	return feature.Agent(heartbeat.GetLevel()) >= f
}

// Has reports whether the node's agent has a behavior. It returns false until this leader has accepted a heartbeat.
func (s Session) Has(f feature.Agent) bool { return AgentHas(s.Report, f) }
