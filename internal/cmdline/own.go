package cmdline

import "strings"

// The product's own commands, each with its effect.
var (
	Agent       = own("agent", KeepsData)
	Controller  = own("controller", KeepsData)
	Setup       = own("setup", KeepsData)
	ConfigShow  = own("config show", KeepsData)
	ContextList = own("context list", KeepsData)
	ContextSave = own("context save", KeepsData)
	GroupList   = own("group list", KeepsData)
	Routes      = own("routes", KeepsData)
	TLSInit     = own("tls init", KeepsData)
	TLSIssue    = own("tls issue", KeepsData)
	Version     = own("version", KeepsData)

	Status          = own("cluster status", KeepsData)
	Events          = own("cluster events", KeepsData)
	Upgrade         = own("cluster upgrade", KeepsData)
	SettingsSet     = own("cluster settings set", KeepsData)
	RebalanceResume = own("cluster rebalance resume", KeepsData)
	AccessAdmit     = own("cluster access admit", KeepsData)
	AccessEnforce   = own("cluster access enforce", KeepsData)
	AccessGrant     = own("cluster access grant", KeepsData)
	AccessList      = own("cluster access list", KeepsData)
	SnapshotAccept  = own("cluster snapshot accept", KeepsData)
	SnapshotRestore = own("cluster snapshot restore", KeepsData)
	SnapshotSave    = own("cluster snapshot save", KeepsData)

	Members           = own("cluster members", KeepsData)
	MembersForget     = own("cluster members forget", KeepsData)
	MembersLabel      = own("cluster members label", KeepsData)
	ControllersRemove = own("cluster controllers remove", KeepsData)
	Decommission      = own("cluster decommission", KeepsData)
	MaintenanceStart  = own("cluster maintenance start", KeepsData)
	MaintenanceStop   = own("cluster maintenance stop", KeepsData)

	Moves            = own("cluster moves", KeepsData)
	MoveCancel       = own("cluster move cancel", KeepsData)
	MoveCutover      = own("cluster move cutover", KeepsData)
	MoveForcePromote = own("cluster move force-promote", KeepsData)
	MoveRetry        = own("cluster move retry", KeepsData)
	MoveStart        = own("cluster move start", KeepsData)
	PartitionAdopt   = own("cluster partition adopt", KeepsData)
	PartitionCopies  = own("cluster partition copies", KeepsData)
	PartitionDiscard = own("cluster partition discard", LosesData)
	PartitionRepair  = own("cluster partition repair", KeepsData)
	PartitionUnpin   = own("cluster partition unpin", KeepsData)

	TopicDelete       = own("topic delete", LosesData)
	TopicDescribe     = own("topic describe", KeepsData)
	TopicFill         = own("topic fill", KeepsData)
	TopicList         = own("topic list", KeepsData)
	TopicUpdate       = own("topic update", KeepsData)
	StoreAdopt        = own("store adopt", KeepsData)
	StoreConvert      = own("store convert", KeepsData)
	StoreLocalList    = own("store local list", KeepsData)
	StoreLocalRelease = own("store local release", KeepsData)
	StoreRelease      = own("store release", KeepsData)
	StoreReplace      = own("store replace", LosesData)
	StoreRestart      = own("store restart", KeepsData)
)

func own(words string, effect Effect) Command {
	return New("naradctl-plane").WithAll(strings.Fields(words)).Having(effect)
}

// AcceptingLoss returns one of the product's commands with the flag that lets it give data up.
func (c Command) AcceptingLoss() Command { return c.With("--accept-loss").Having(LosesData) }

// ShortenRetention returns the command that lets a topic's records expire sooner. The operator chooses the duration.
func ShortenRetention(topic string) Command {
	return TopicUpdate.With(topic, "--retention", "DURATION").Having(LosesData)
}
