package contract

import (
	"context"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/gate"
)

// Units serves a driver whose servers can stay in their packages' systemd units. A gate is the check that lets systemd
// start a unit; see package gate. The agent decides when a unit's gate is open, and the driver starts and stops the
// unit. Methods that take a directory do nothing unless it has such a unit, and are idempotent.
type Units interface {
	// InstalledUnits returns the sorted names of the packages' unit files on this host.
	InstalledUnits() []string
	// FindUnit returns the unit that the server of a directory could keep, or why there is none. It changes nothing.
	FindUnit(ctx context.Context, p driver.Partition) (string, error)

	// KeptUnit returns the unit that runs the server in dir, or "" if the agent does.
	KeptUnit(dir string) string
	// KeepUnit sets the result of KeptUnit. It precedes Open.
	KeepUnit(dir, unit string) error
	// ReserveUnit is KeepUnit for a copy that a move is about to bring. It closes the gate.
	ReserveUnit(ctx context.Context, dir, unit string) error
	// FinishUnit completes an adoption or arrival once the server is served. It may take a second.
	FinishUnit(ctx context.Context, dir string) error
	// RestoreConfig restores the host's configuration files that an arriving copy replaced. The agent calls it after
	// the copy has left dir without having been served.
	RestoreConfig(ctx context.Context, dir string) error

	// OpenGate lets systemd start the unit without the agent. Each start first asks the cluster, with q, whether this
	// node is still the owner.
	OpenGate(ctx context.Context, dir string, q gate.Question) error
	// CloseGate durably lets only the driver start the unit.
	CloseGate(ctx context.Context, dir string) error
	// RemoveGate uninstalls the gate, so that the unit starts without any check of ownership.
	RemoveGate(ctx context.Context, dir string) error

	// UnitActivity describes a unit with no running server. busy means that systemd is starting or stopping the unit.
	// stopped means that the host's administrator wants the unit to stay down.
	UnitActivity(ctx context.Context, dir string) (busy, stopped bool, err error)
	// OweStart records that the agent must start the unit. Until that start, UnitActivity does not report stopped.
	OweStart(dir string) error

	// Companions are the units that belong to a server, such as its backup timers. These methods also apply to a server
	// that does not keep its unit. They start no process, and may run concurrently with any other call.

	// CompareCompanions returns the companions in an offer's spec that this host has not enabled.
	CompareCompanions(spec []byte) []string
	// ExpectCompanions durably records the companions that the server in dir lacks.
	ExpectCompanions(dir string, units []string) error
	// MissingCompanions returns the expected companions that are still not enabled.
	MissingCompanions(dir string) []string
	// CompanionAdvice tells an operator how to replace missing companions. kept means that the server keeps its unit.
	CompanionAdvice(units []string, kept bool) string
}
