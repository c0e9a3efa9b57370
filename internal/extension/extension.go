// Package extension declares optional methods of the agent's components. Adding the methods to the released interfaces
// would break other programs that supply components, so the methods are found by type assertion.
//
// All such assertions are in this package. [Resolve] gathers a store's optional interfaces, released or not, into
// [Abilities], and callers test the fields. Staging directories, holders and data planes have similar types.
//
// Each of the agent's components checks at compile time that it implements its interfaces here, so a renamed method
// breaks the build instead of disabling a feature. The hooks of drivers are in internal/drivers/contract.
package extension

import (
	"context"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/health"
	"github.com/naradctl/naradctl-plane/internal/host/hostcmd"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// CopyFinder extends store.PartitionStore.
type CopyFinder interface {
	// CopiesOf returns the copies of one partition without listing all others.
	CopiesOf(p cluster.PartitionID) ([]store.Copy, error)
}

// Pruner extends store.PartitionStore.
type Pruner interface {
	// Prune releases what the store keeps for partitions that have no copy here.
	Prune()
}

// Composite extends a store.PartitionStore that consists of several stores, and has resolved each of them.
type Composite interface {
	// AbilitiesOf returns the abilities of the store that keeps p.
	AbilitiesOf(p cluster.PartitionID) (*Abilities, error)
	// Unwrapped returns the receiver. Comparing the result with the store reveals whether another program has embedded
	// the Composite in a wrapper.
	Unwrapped() store.PartitionStore
}

// Dispatcher is the form of Composite that another program can implement.
type Dispatcher interface {
	// StoreOf returns the store that holds p. Callers check the result for optional interfaces.
	StoreOf(p cluster.PartitionID) (store.PartitionStore, error)
}

// TrashMeter extends stores.Log.
type TrashMeter interface {
	// TrashBytes returns the size of the deleted files whose space is not free yet.
	TrashBytes() cluster.Bytes
}

// DirectoryStore extends stores.Other, for a store whose services run on the agent's host.
type DirectoryStore interface {
	UnitKeeper

	// Root returns the directory that contains the store's directory.
	Root() string
	// Serves reports whether a partition of the store is open to clients.
	Serves() bool
	// ChosenDirectory returns the path of a partition's active copy, or "" if it is among the agent's own files.
	ChosenDirectory(p cluster.PartitionID) string
	// PreviewRestored is InspectRestored without any step that may modify the files.
	PreviewRestored(ctx context.Context, partition, dir string) (users, hindrances []string, err error)

	// HasReadyStandby reports whether the standby of a move has been ready.
	HasReadyStandby(p cluster.PartitionID, move cluster.MoveID) bool
	// FindStandby looks up the standby of a partition whose source is lost. The results are the directory in which the
	// standby would be served, the move, and the last time that the standby followed the source.
	FindStandby(partition string) (dir string, move cluster.MoveID, followed time.Time, err error)
	// StandbyDefects returns the permanent differences from its source that were found in a move's standby, or "".
	StandbyDefects(partition string, move cluster.MoveID) (string, error)

	// FindServers lists the running servers that the node does not manage.
	FindServers() ([]cluster.Service, error)
	// DescribeService describes the server of a partition, without waiting for it.
	DescribeService(p cluster.PartitionID) cluster.Service
	// CountClients counts the connections to a partition's service from its host and from others, except the agent's.
	CountClients(p cluster.PartitionID) (local, remote int, err error)
	// PlanForwarding returns the addresses that the host would forward after a partition's service has left, and what
	// must change first.
	PlanForwarding(ctx context.Context, p cluster.PartitionID) (addresses, obstacles []string, err error)
	// LocalServices describes the store's services whose current files are on this host, without waiting for them.
	LocalServices() []LocalService
	// CheckSourceHost returns what the host needs before the service in dir moves away, and that service's TCP ports.
	CheckSourceHost(ctx context.Context, dir string) (steps []hostcmd.Step, ports []int)
	// CheckDestinationHost returns what the host needs before a service with the given ports moves to dir.
	CheckDestinationHost(ctx context.Context, partition, dir string, ports []int) []hostcmd.Step
	// KeepsPath reports whether the store's services need the same path on every host.
	KeepsPath() bool
	// StopWarning returns what went wrong when the source of the move that brought a partition stopped it, or "".
	StopWarning(p cluster.PartitionID) string
	// ChangedSinceAudit returns a file of an old copy that was written after the audit of its move began, or "".
	ChangedSinceAudit(p cluster.PartitionID, id store.Identity, move cluster.MoveID) (string, error)
	// Restart stops a partition's service and starts it again, and reports how long that took and whether it was down
	// before. A call with the previous call's nonempty request returns that call's result.
	Restart(p cluster.PartitionID, request string) (took time.Duration, wasDown bool, err error)
	// HandOver returns what the operator must do for the server of a released partition to start at boot.
	HandOver(p cluster.PartitionID) []hostcmd.Step
}

// DownSource extends store.Replicating, for a store that can move the files of a service that is down.
type DownSource interface {
	// IsDown reports whether a partition's service has exited or fails to start. It does no I/O.
	IsDown(p cluster.PartitionID) bool
	// AdmitDown lets a move copy the files of a service that is down, and opens the copy for the move. The caller has
	// confirmed that an operator started the move, and that this node is the owner. It refuses a copy that is damaged
	// or suspected. It does nothing if the service runs, or did when the move began.
	AdmitDown(p cluster.PartitionID, move cluster.MoveID) error
	// AdmitStranded lets a move freeze a copy whose files a failed start has changed. The caller has confirmed that an
	// operator started the move, and that the controllers list the partition as stranded on this node.
	AdmitStranded(p cluster.PartitionID, move cluster.MoveID) error
	// ForecastDown is the Offer of a dry run for the move of a service that is down. It changes nothing.
	ForecastDown(ctx context.Context, p cluster.PartitionID) (*store.Offer, error)
}

// RoomMeter extends transfer.Holder.
type RoomMeter interface {
	// RoomAt returns the bytes that are free or reclaimable on the disk that would hold dir.
	RoomAt(dir string) (cluster.Bytes, error)
}

// DrainTimeout is how long an evacuated node waits for its admitted produce requests, and for the durable record of
// their end. It is limited so that a host with a hung disk can be rebooted. A decommission has no such limit.
const DrainTimeout = 30 * time.Second

// Ingress extends nodeagent.Ingress.
type Ingress interface {
	// CheckAdmission returns why producers are currently refused, or a nil error.
	CheckAdmission() (health.Cause, error)
	// Accepting reports whether a produce request is in progress that may have been admitted. Once the agent refuses
	// producers and Accepting has returned false, no client adds to the queue.
	Accepting() bool
	// Undelivered calls each for every queue whose partition did not accept the last append.
	Undelivered(each func(p cluster.PartitionID, records uint64, bytes cluster.Bytes))
	// QueuedTopics returns the topics that have queued records.
	QueuedTopics() map[cluster.TopicID]bool
	// UnroutedQueues returns the size of each queue whose topic is missing from the routes.
	UnroutedQueues() map[cluster.PartitionID]cluster.Bytes
	// MissingFollowers returns the follower topics that were found missing since the last call.
	MissingFollowers() []cluster.TopicID
	// ConfirmDeleted drops a topic's queued records. record describes the controllers' evidence.
	ConfirmDeleted(id cluster.TopicID, record string)
	// DiscardQueue drops a partition's queued records on an operator's command. It returns false if the topic exists.
	DiscardQueue(p cluster.PartitionID) bool
}
