package execdriver

import (
	"context"
	"errors"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/drivers/contract"
	"github.com/naradctl/naradctl-plane/internal/host/hostcmd"
)

var _ contract.Driver = (*Driver)(nil)

// Traits implements contract.Hooks.
func (*Driver) Traits() contract.Traits { return contract.Traits{RunsCommands: true} }

// Extras returns no optional hooks: the driver knows its service only by commands.
func (*Driver) Extras() contract.Extras { return contract.Extras{} }

// The remaining methods are the hooks in which this driver has nothing to do.

// Anchors returns nil, so the agent identifies the directory by a sample of its files.
func (*Driver) Anchors(driver.Partition) []string { return nil }

// Generation returns zero: the driver cannot tell how recent a service's data is.
func (*Driver) Generation(driver.Partition) uint64 { return 0 }

// IsServer is true: any process may be the service.
func (*Driver) IsServer(string) bool { return true }

// OwnsFile is false: the driver writes no files.
func (*Driver) OwnsFile(string) bool { return false }

// Servers is unsupported: the commands cannot list services.
func (*Driver) Servers() (map[string]int, error) { return nil, errors.ErrUnsupported }

// Details returns empty strings: the agent reports the described version and the output of the process.
func (*Driver) Details(driver.Partition) (version, log string) { return "", "" }

// Vacate has no steps: the driver does not know the service's installation.
func (*Driver) Vacate(context.Context, driver.Partition, []int) []hostcmd.Step { return nil }

// DisableAutostart has no steps: the agent finds the unit of a running service itself.
func (*Driver) DisableAutostart(context.Context, string) []hostcmd.Step { return nil }

// HandOver has no steps: the driver leaves no traces.
func (*Driver) HandOver(context.Context, driver.Partition) ([]hostcmd.Step, error) { return nil, nil }

// CheckAdoption accepts every service.
func (*Driver) CheckAdoption(context.Context, driver.Partition) ([]string, error) { return nil, nil }

// Arriving does nothing: the driver has no state to discard before a copy arrives.
func (*Driver) Arriving(string) error { return nil }

// OlderDestination is empty: there are no warm moves.
func (*Driver) OlderDestination(driver.Offer) string { return "" }

// Compare has no standby to compare.
func (*Driver) Compare(context.Context, driver.Partition, driver.Offer) ([]contract.Difference, error) {
	return nil, nil
}

// RecognizeStandby reports "unknown": this driver creates no standbys.
func (*Driver) RecognizeStandby(driver.Partition) (ours, known bool) { return false, false }

// KeepStandby has nothing to do: a file move's copy starts as it is.
func (*Driver) KeepStandby(driver.Partition, string) error { return nil }
