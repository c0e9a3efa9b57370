package feature

// Agent is the level that one agent reports in its heartbeats. It equals the minor version that introduced it, but
// rises only when the leader must tell agents apart. Agents before level 2 report zero.
type Agent uint32

// NewestAgent is the level that this binary's agent reports.
const NewestAgent Agent = 6

// Level 2.
const (
	// AgentFollowers means that the agent supports follower topics.
	AgentFollowers Agent = 2
)

// Level 3.
const (
	// AgentRollback means that the agent can roll a move back after its flip.
	AgentRollback Agent = 3
	// AgentRetention means that the agent previews a retention, and stops deleting when the retention is removed.
	AgentRetention Agent = 3
	// AgentReadOnlyInspection means that the agent honors InspectDirectoryRequest.ReadOnly.
	AgentReadOnlyInspection Agent = 3
)

// Level 4.
const (
	// AgentManualCutover means that the agent keeps a held move ready.
	AgentManualCutover Agent = 4
	// AgentMoveDirectory means that the agent puts a move's copy at a chosen path.
	AgentMoveDirectory Agent = 4
)

// Level 5.
const (
	// AgentStandbyPromotion means that the agent honors InspectDirectoryRequest.Standby.
	AgentStandbyPromotion Agent = 5
	// AgentClockSkew means that the agent compares its clock with the leader's.
	AgentClockSkew Agent = 5
	// AgentHealthRemedies means that the agent reports the remedies of health problems as values.
	AgentHealthRemedies Agent = 5
)

// Level 6.
const (
	// AgentMoveRemedies means that the agent reports the remedies of moves as values, and announces only promotions
	// that will happen.
	AgentMoveRemedies Agent = 6
	// AgentStepEffects means that the agent states the effect of a suggested command.
	AgentStepEffects Agent = 6
	// AgentReachability means that the agent has the ReachabilityService.
	AgentReachability Agent = 6
	// AgentDownMove means that the agent moves the files of a service that is down.
	AgentDownMove Agent = 6
)
