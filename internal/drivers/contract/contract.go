// Package contract declares the interfaces between the agent and the built-in drivers: exec, Compose, PostgreSQL and
// Redis. The interfaces extend the public driver package, where a new method would break other programs' drivers.
//
// Every method is required, and each driver asserts the interface at compile time, so a renamed method breaks the
// build. A driver with nothing to do in a hook declares an explicit no-op. There is no base type to embed, because an
// inherited no-op would silently replace a renamed method. A hook that only one driver has is in [Extras] instead, and
// needs no no-op.
//
// The package calls no hook; nodeagent/directory does.
package contract

import (
	"context"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/host/hostcmd"
	"github.com/naradctl/naradctl-plane/internal/host/openfiles"
)

// Driver is the interface that every built-in driver must implement.
type Driver interface {
	driver.Driver
	driver.Prober
	driver.Preflighter
	Hooks
}

// Database is a built-in driver with warm moves.
type Database interface {
	Driver
	driver.Replicator
	driver.Auditor
}

// Hooks are the calls that the public contract lacks. Each method's comment ends with its no-op.
type Hooks interface {
	// Traits returns the same value on every call.
	Traits() Traits
	// Extras returns the hooks that only this driver has, and the same ones on every call. No-op: the zero value.
	Extras() Extras

	Identity
	Host
	Service
	Moves
	Standbys
}

// Traits select how the agent treats a driver's services. The zero value describes an external driver.
type Traits struct {
	// KnowsFiles means that Anchors and Generation identify a server's files. Otherwise the agent takes a sample.
	KnowsFiles bool
	// RunsCommands means that the driver knows its service only by commands. The agent then also looks for the service
	// among the containers that mount the directory.
	RunsCommands bool
	// KeepsPath means that a service needs the same path on every host.
	KeepsPath bool
	// MapsAddresses means that the driver adapts a server's listening addresses to its new host, and that Preflight has
	// a note with the result.
	MapsAddresses bool
	// ListenAdvice is the step, before a restart, that makes a server accept connections from other hosts.
	ListenAdvice string
}

// Identity recognizes a server's files and processes. Its methods change nothing, and may run concurrently with any
// other call.
type Identity interface {
	// Anchors returns the relative paths of entries that the server never deletes or replaces. No-op: nil, without
	// Traits.KnowsFiles.
	Anchors(p driver.Partition) []string
	// Generation returns a number that grows with each checkpoint or snapshot. No-op: zero, which means unknown.
	Generation(p driver.Partition) uint64
	// IsServer reports whether a process with this name may belong to a server. No-op: true.
	IsServer(name string) bool
	// OwnsFile reports whether an entry of a data directory belongs to the driver. Such a file holds none of the
	// server's data, and the driver recreates the file after a deletion. No-op: false.
	OwnsFile(name string) bool
}

// Host describes how servers are installed on a host.
type Host interface {
	// Servers returns the process IDs of the host's servers, by data directory. No-op: errors.ErrUnsupported.
	Servers() (map[string]int, error)
	// Details returns a server's version and log path, without contacting the server. log is empty if the server logs
	// to its own output. No-op: empty strings.
	Details(p driver.Partition) (version, log string)
	// Vacate returns the steps that free p.Directory, which may be empty, and ports from unused servers. No-op: nil.
	Vacate(ctx context.Context, p driver.Partition, ports []int) []hostcmd.Step
	// DisableAutostart returns the steps that keep the host's packages from starting a server in dir, whether or not
	// one runs there. They stop nothing, and HandOver's steps undo them. No-op: nil.
	DisableAutostart(ctx context.Context, dir string) []hostcmd.Step
	// HandOver removes the driver's traces from a released server, and returns the steps that start it at boot.
	// No-op: nil.
	HandOver(ctx context.Context, p driver.Partition) ([]hostcmd.Step, error)
}

// Service adopts, starts and monitors a partition's service.
type Service interface {
	// CheckAdoption returns an error for a running service that the agent must not manage, and otherwise any warnings.
	// No-op: nil.
	CheckAdoption(ctx context.Context, p driver.Partition) (warnings []string, err error)
	// Start is like Open, but may accept an empty directory, because the agent knows that the directory belongs to the
	// partition. No-op: call Open without fresh.
	Start(ctx context.Context, p driver.Partition) error
	// NoteServers tells the driver which processes serve the partition. No-op: ignore them.
	NoteServers(p driver.Partition, servers []openfiles.Process)
}

// Moves takes part in both file moves and warm moves.
type Moves interface {
	// NumericOwners reports whether the operator wants a file move to preserve the IDs of file owners instead of the
	// names. The audit does not call this hook, because a wrong answer would then go undetected. No-op: false.
	NumericOwners() bool
	// OfferDown is Offer for a service that is down, and whose files an operator moves. It reads only those, and writes
	// nothing, because the disk may be full. The move is never warm. No-op: errors.ErrUnsupported.
	OfferDown(ctx context.Context, p driver.Partition) (driver.Offer, error)
	// OlderDestination explains what a destination of an earlier release would lose in the offered warm move. Such a
	// destination copies files instead. No-op: "".
	OlderDestination(offer driver.Offer) string
	// Arriving is called before a move puts a copy at dir. The driver must discard any earlier state for the path.
	// No-op: nil.
	Arriving(dir string) error
	// StopWarning describes what the latest Freeze may have lost, because it had to kill a process. No-op: "".
	StopWarning(p driver.Partition) string
}

// Difference is a difference between a standby and its source. It blocks the move.
type Difference struct {
	// Text names the cause and the remedy.
	Text string
	// Permanent means that this standby will never lose the difference, so the move has to be cancelled and started
	// again. Otherwise it continues once the cause is fixed.
	Permanent bool
}

// Fixable returns differences that go away once their causes are fixed.
func Fixable(texts ...string) []Difference { return differences(texts, false) }

// Permanent returns differences that only a new standby removes.
func Permanent(texts ...string) []Difference { return differences(texts, true) }

func differences(texts []string, permanent bool) (out []Difference) {
	for _, text := range texts {
		out = append(out, Difference{Text: text, Permanent: permanent})
	}
	return out
}

// Standbys protects the standby of a warm move.
type Standbys interface {
	// Compare runs before the freeze, and returns each unintended difference between the standby and the source that
	// made the offer. It may first update the standby's configuration. It returns an error if the standby is not
	// following its source. No-op: nil.
	Compare(ctx context.Context, p driver.Partition, offer driver.Offer) ([]Difference, error)
	// RecognizeStandby reports whether the partition's directory holds a standby that the driver made, or a part of its
	// initial copy. It changes nothing. If known is false, the directory and its processes do not tell. No-op: false.
	RecognizeStandby(p driver.Partition) (ours, known bool)
	// KeepStandby makes a closed standby durable, and allows Open to promote the standby without a proof. A standby or
	// a file move's copy that is opened under another name may take another port. files is the fenced location of the
	// data. No-op: nil.
	KeepStandby(p driver.Partition, files string) error
}
