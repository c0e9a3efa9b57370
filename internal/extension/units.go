package extension

import (
	"context"

	"github.com/naradctl/naradctl-plane/internal/host/hostcmd"
)

// UnitKeeper is the part of a DirectoryStore that lets servers stay in their packages' systemd units.
type UnitKeeper interface {
	// InstalledUnits returns the sorted names of the unit files that the store's packages have on this host.
	InstalledUnits() []string
	// InspectUnit returns the unit that the server in dir could keep, or why there is none. It modifies nothing.
	InspectUnit(ctx context.Context, topic, dir string) (string, error)
	// WithoutAutostart removes the objection to a unit's start at boot from the result of an inspection.
	WithoutAutostart(hindrances []string, unit string) []string
	// CheckUnitHost is CheckSourceHost or CheckDestinationHost for a server that keeps its unit.
	CheckUnitHost(ctx context.Context, partition, dir string, destination bool, ports []int) ([]hostcmd.Step, []int)
}
