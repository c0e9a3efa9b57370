package contract

import (
	"context"
	"net/netip"
	"time"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/host/hostcmd"
	"github.com/naradctl/naradctl-plane/internal/host/openfiles"
	"github.com/naradctl/naradctl-plane/internal/listen"
)

// Extras are the hooks that few drivers have. A driver sets its own, and the agent skips those that are nil. Hooks
// that depend on each other form an interface.
type Extras struct {
	// Compose:

	Containers Containers

	// PostgreSQL and Redis:

	FileAudit *FileAudit
	Tenancy   Tenancy
	// Refusal returns why the server in dir, which answers the driver, has refused new clients or their writes at the
	// recent probes. It does no I/O.
	Refusal func(dir string) error
	// ForwardingAccess returns whether this host may forward the server's clients to another, and which of them.
	// address is where this host reaches the server without loopback. It changes nothing, and may run concurrently
	// with any other call.
	ForwardingAccess func(ctx context.Context, p driver.Partition, address string) (listen.Access, error)
	Units            Units
	// FindRelocation looks for evidence that the server has left the partition's directory. managed reports whether a
	// directory belongs to a partition. An error means that the server is not known to be stopped, and may accompany
	// evidence. It changes nothing, and may run concurrently with any other call.
	FindRelocation func(ctx context.Context, p driver.Partition, managed func(dir string) bool) (Relocation, error)

	// PostgreSQL:

	Libraries Libraries
	Unlogged  Unlogged
	// ArchiveFailure returns why the server in dir could not archive its log at a recent probe. It does no I/O.
	ArchiveFailure func(dir string) error
	// SubscriptionFailure returns which subscriptions of the server in dir had stopped at a recent probe. It does no
	// I/O.
	SubscriptionFailure func(dir string) error
	// PrepareFreeze is a file move's counterpart of PrepareCutover. It waits for work that would delay Freeze, while
	// clients are served. The freeze may never come.
	PrepareFreeze func(ctx context.Context, p driver.Partition) error
	// Unpromoted reports whether the stopped server in dir is still a standby, which has accepted no write even if its
	// files have changed.
	Unpromoted func(dir string) bool

	// Redis:

	Pauses Pauses
	// IsOtherServer reports whether a process is a server that shares dir with the partition's own. It changes nothing,
	// and may run concurrently with any other call.
	IsOtherServer func(dir string, pid int) bool
	// LacksData reports whether the server is configured to persist its data, but has no files that hold it. It changes
	// nothing, and may run concurrently with any other call.
	LacksData func(p driver.Partition) bool
	// RestoreWarnings describes how the service of a stopped backup would differ from the original. It changes nothing.
	RestoreWarnings func(p driver.Partition) []string
	// AwaitConfigured waits until a service that a move has opened needs nothing more from the driver.
	AwaitConfigured func(ctx context.Context, p driver.Partition) error
}

// Tenancy distinguishes a server's own files from other files and servers in the same directory. Its methods change no
// file, and may run concurrently with any other call.
type Tenancy interface {
	// CheckNeighbors returns a blocker for each other server, running or configured, that has files in or below the
	// partition's directory.
	CheckNeighbors(ctx context.Context, p driver.Partition) []error
	// FileRules describes the copy whose files are at the path files, which may be fenced.
	FileRules(p driver.Partition, files string) FileRules
}

// FileRules determines which entries of a copy a move leaves behind. Paths are relative to the copy's directory.
type FileRules struct {
	// Foreign reports whether an entry is neither the server's own nor copied by a warm move.
	Foreign func(path string) bool
	// Omitted reports whether a file move may leave an entry out.
	Omitted func(path string) bool
	// Standby means that the copy is a standby that has received no foreign file from its source.
	Standby bool
}

// Containers serves a driver whose services are run by a container engine.
type Containers interface {
	// Locate returns the service in dir within a few seconds. It may run concurrently with any other call. The agent
	// uses it instead of looking for the processes that use the directory.
	Locate(dir string) (Running, error)
	// MakeMovable returns the steps that bring all data of the service into dir.
	MakeMovable(ctx context.Context, dir string) []hostcmd.Step
	// Provision installs what the offered service needs on this host, such as images. A real move calls it after each
	// Preflight that has found no blocker. An error means that it has not finished.
	Provision(ctx context.Context, spec []byte) (blockers []string, err error)
	// CheckRestart returns an error if a stop and a start would not reproduce the service that runs in dir.
	CheckRestart(ctx context.Context, dir string) error
	// SetMaintenance passes a function that reports whether the node is in maintenance, during which a stopped engine
	// must not be started. It precedes all other calls.
	SetMaintenance(active func() bool)
	// StopDeadline returns when the grace period ends that the service's configuration gives its latest stop. Until
	// then, that stop is not reported as hung. It does no I/O, and may run concurrently with any other call.
	StopDeadline(p driver.Partition) time.Time
}

// Running describes a service as its driver sees it.
type Running struct {
	// Name describes it to an operator.
	Name string
	// Processes is empty if the service does not run.
	Processes []openfiles.Process
	// Listeners are the TCP addresses at which other hosts reach it.
	Listeners []netip.AddrPort
	// UDP are its UDP addresses on the host's network.
	UDP []netip.AddrPort
	// Incomplete means that only a part of the service has returned after an outage. Start starts the rest.
	Incomplete bool
	// LeftAloneUntil is when the agent may start a service that its user seems to have taken down.
	LeftAloneUntil time.Time
	// Converting means that another process has stopped the service, and will start it again.
	Converting bool
}

// FileAudit adds knowledge of a database to the audit of its file move.
type FileAudit struct {
	// Report returns what the destination's server has said about its data in the latest Check or Open, or "". It does
	// no I/O.
	Report func(p driver.Partition) string
	// Compare runs on the source after the flip. It must use no code of the driver.
	Compare func(context.Context, FrozenFiles) ([]driver.Difference, error)
}

// FrozenFiles describes the source's copy after a file move.
type FrozenFiles struct {
	// Dir is where the files are, and Home where the server ran on them.
	Dir, Home string
	// Omitted holds the relative paths that the move has left out, with everything below them.
	Omitted []string
	// Report is that of the destination. It is empty if there is none.
	Report string
}

// Libraries lets an operator's warm move go between hosts with different versions of the collation libraries, such as
// glibc and ICU. The order of a database's indexes depends on these libraries.
type Libraries interface {
	// WarmFits returns a store's compatibility string without the library versions, whose effect Compare checks
	// instead.
	WarmFits(fits string) string
	// RequiresWarm explains why this host must not receive the offered service as files, or returns "".
	RequiresWarm(ctx context.Context, p driver.Partition, offer driver.Offer) (string, error)
	// Checking describes a check that Compare has left running on the standby in dir, and that may delay its replay.
	// It does no I/O.
	Checking(dir string) string
	// CollationStatus returns the state of the index check that is repeated on the promoted server: a notice while it
	// runs or leaves a step to the operator, or a failure. It does no I/O.
	CollationStatus(dir string) (notice, failure error)
}

// Unlogged lets an operator accept that a warm move leaves unlogged relations empty. An audit uses only Waives, so that
// a mistake in the rule cannot excuse itself.
type Unlogged interface {
	// SetUnloggedRule passes a function that reports whether a topic lets unlogged relations arrive empty. It precedes
	// all other calls.
	SetUnloggedRule(allowsEmpty func(topic string) bool)
	// Waives reports whether the topic's settings excuse a difference that Audit has returned for p.
	Waives(topic cluster.Topic, p driver.Partition, d driver.Difference) bool
}

// Pauses manages a server that Cutover leaves running, because its latest writes exist only in memory. Methods that
// take files work behind the fence: it is where the partition's files are.
type Pauses interface {
	// Paused reports whether the process that Cutover froze still runs, and is still frozen.
	Paused(ctx context.Context, p driver.Partition, files string) (bool, error)
	// StopPaused writes the frozen process's data to the files and ends the process, if one exists. The call takes as
	// long as a snapshot and has no deadline, so the driver must return an error when progress stops.
	StopPaused(ctx context.Context, p driver.Partition, files string) error
	// LostWrites reports whether the open server may lack writes, because the frozen process had exited. The answer
	// holds until the next StartReplication, and DialSource fails meanwhile.
	LostWrites(p driver.Partition) (bool, error)
}
