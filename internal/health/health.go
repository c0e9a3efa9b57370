// Package health defines how an agent's components report that a partition or the node cannot be served.
//
// Every problem has a typed cause and the underlying error. The agent merges the problems of its components into one
// report and sends it with each heartbeat. Cluster status, metrics and alerts are derived from that report.
package health

import (
	"cmp"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// Cause classifies a problem. Its values appear in the API and as metric labels, so they never change.
type Cause string

// Causes that concern one partition.
const (
	// Damaged means that the partition's files are corrupt, truncated or missing.
	Damaged Cause = "damaged"
	// IOError means that reads or writes of an open partition fail.
	IOError Cause = "io_error"
	// OpenFailed means that the store could not open the partition or start its service.
	OpenFailed Cause = "open_failed"
	// Opening means that the partition is queued for opening, or that opening it takes long.
	Opening Cause = "opening"
	// Frozen means that a move has left the partition frozen or stopped for too long.
	Frozen Cause = "frozen"
	// CommandHung means that a store command, such as stop or start, has not returned.
	CommandHung Cause = "command_hung"
	// ServiceDown means that the partition's service has exited or fails its health probe.
	ServiceDown Cause = "service_down"
)

// StopFailed means that a service keeps running although it must not. The node need not own its partition.
const StopFailed Cause = "stop_failed"

// Warnings about a partition that is still served.
const (
	// ArchiveFailing means that a database does not archive its log.
	ArchiveFailing Cause = "archive_failing"
	// SubscriptionStopped means that a database receives no changes from a server that it subscribes to.
	SubscriptionStopped Cause = "subscription_stopped"
	// ClientsRefused means that a database answers its driver, but would refuse a new client or its writes.
	ClientsRefused Cause = "clients_refused"
	// RestartNeeded means that a service runs a program that an upgrade has replaced. It degrades nothing.
	RestartNeeded Cause = "restart_needed"
	// IndexSuspect means that a database has moved to another collation library, and has since failed its check.
	IndexSuspect Cause = "index_suspect"
	// CollationChanged means that the index check after a move to another collation library is running, or has passed
	// and leaves a step to do. It degrades nothing.
	CollationChanged Cause = "collation_changed"
	// TimersLeft means that a database has timers that are enabled only on its old host. It degrades nothing.
	TimersLeft Cause = "timers_left"
	// Released means that the agent no longer manages a service whose topic still exists.
	Released Cause = "released"
)

// Warnings lists the causes that leave a partition served.
var Warnings = []Cause{
	ArchiveFailing, SubscriptionStopped, ClientsRefused, Released, RestartNeeded, IndexSuspect, CollationChanged,
	TimersLeft,
}

// Causes that concern a whole node and make it unready.
const (
	// DiskStalled means that a synced write takes longer than Grace.
	DiskStalled Cause = "disk_stalled"
	// DiskError means that a synced write fails, or that the agent's database is damaged.
	DiskError Cause = "disk_error"
	// DiskFull means that producers are refused for lack of free space.
	DiskFull Cause = "disk_full"
	// NoDescriptors means that the process or its host has reached the limit on open files.
	NoDescriptors Cause = "no_descriptors"
	// IngressFull means that producers are refused because the ingress queue is at its limit.
	IngressFull Cause = "ingress_full"
	// Unreported means that no recent check covers the node's partitions.
	Unreported Cause = "unreported"
)

// Causes that only the leader can detect.
const (
	// OwnerDead means that the node has been declared dead.
	OwnerDead Cause = "owner_dead"
	// OwnerSilent means that the node has sent no heartbeat for a lease.
	OwnerSilent Cause = "owner_silent"
	// Unreachable means that the leader or other agents cannot connect to the node.
	Unreachable Cause = "unreachable"
)

// The causes by group, and all of them.
var (
	PartitionCauses = []Cause{Damaged, IOError, OpenFailed, Opening, Frozen, CommandHung, ServiceDown}
	NodeCauses      = []Cause{DiskStalled, DiskError, DiskFull, NoDescriptors, IngressFull, Unreported}
	LeaderCauses    = []Cause{OwnerDead, OwnerSilent, Unreachable}
	Causes          = slices.Concat(PartitionCauses, NodeCauses, LeaderCauses, []Cause{StopFailed})
)

// Problem is one reason why a partition or a node cannot be fully served.
type Problem struct {
	// Partition is zero for a problem of the node.
	Partition cluster.PartitionID
	Cause     Cause
	// Detail is the underlying error.
	Detail string
	Remedy Remedy
	// Since is when the problem was first seen.
	Since time.Time
}

// Reporter is implemented by stores that detect problems in their partitions.
type Reporter interface {
	// Problems returns the current problems. It must not do I/O or take a lock that is held during I/O.
	Problems() []Problem
}

// Set holds current problems, at most one per partition and cause. It implements Reporter. The zero value is ready
// for use, and all methods are safe for concurrent use.
type Set struct {
	mu       sync.Mutex
	problems map[key]Problem
}

type key struct {
	partition cluster.PartitionID
	cause     Cause
}

// Report records a problem, or clears it if err is nil. Repeating a report updates Detail and keeps Since.
func (s *Set) Report(p cluster.PartitionID, cause Cause, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	k := key{p, cause}
	if err == nil {
		delete(s.problems, k)
		return
	}
	problem, known := s.problems[k]
	if !known {
		problem = Problem{Partition: p, Cause: cause, Since: time.Now()}
	}
	problem.Detail, problem.Remedy = err.Error(), RemedyOf(err)
	if s.problems == nil {
		s.problems = map[key]Problem{}
	}
	s.problems[k] = problem
}

// Clear removes all problems of a partition.
func (s *Set) Clear(p cluster.PartitionID) {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.problems, func(k key, _ Problem) bool { return k.partition == p })
}

// Problems returns the current problems, ordered by partition and cause.
func (s *Set) Problems() []Problem {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.SortedFunc(maps.Values(s.problems), func(a, b Problem) int {
		return cmp.Or(a.Partition.Compare(b.Partition), cmp.Compare(a.Cause, b.Cause))
	})
}
