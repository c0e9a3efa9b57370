package planner

import "github.com/naradctl/naradctl-plane/internal/cluster"

// Aliases that let other modules name the types in this package's API.
type (
	// NodeID identifies a node.
	NodeID = cluster.NodeID
	// TopicID identifies a topic. Zero means no topic.
	TopicID = cluster.TopicID
	// PartitionID identifies a partition by Topic and Index.
	PartitionID = cluster.PartitionID
	// Epoch is the version of a partition's assignment.
	Epoch = cluster.Epoch
	// Bytes is a size in bytes.
	Bytes = cluster.Bytes
	// Labels is a comma-separated list of KEY=VALUE pairs. See [ParseLabels].
	Labels = cluster.Labels
	// Constraints is a comma-separated list of KEY=VALUE and KEY!=VALUE terms. See [ParseConstraints].
	Constraints = cluster.Constraints
	// Settings are a cluster's runtime settings. See [LimitsOf].
	Settings = cluster.Settings
	// Error is the type of all errors that this package returns.
	Error = cluster.Error
	// Reason classifies an Error.
	Reason = cluster.Reason
)

// The reasons of the errors that this package returns.
const (
	ReasonInvalid  = cluster.ReasonInvalid
	ReasonNotFound = cluster.ReasonNotFound
	ReasonBlocked  = cluster.ReasonBlocked
)

// DefaultSettings returns the settings of a new cluster.
func DefaultSettings() Settings { return cluster.DefaultSettings() }

// ParseLabels validates text such as "disk=nvme, rack=r7" and returns the canonical form that [Node] expects.
func ParseLabels(text string) (Labels, error) { return cluster.ParseLabels(text) }

// ParseConstraints validates text such as "disk=nvme, zone!=a" and returns the canonical form that [Partition] expects.
func ParseConstraints(text string) (Constraints, error) { return cluster.ParseConstraints(text) }
