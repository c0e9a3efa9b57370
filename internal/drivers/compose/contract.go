package compose

import (
	"context"
	"errors"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/drivers/contract"
	"github.com/naradctl/naradctl-plane/internal/host/hostcmd"
)

var _ contract.Driver = (*Driver)(nil)

// Traits implements contract.Hooks.
func (*Driver) Traits() contract.Traits { return contract.Traits{KeepsPath: true} }

// Extras implements contract.Hooks.
func (d *Driver) Extras() contract.Extras { return contract.Extras{Containers: d} }

// NumericOwners is true: a container's IDs mean nothing on the host.
func (*Driver) NumericOwners() bool { return true }

// CheckAdoption refuses a project that the agent could not start again.
func (d *Driver) CheckAdoption(ctx context.Context, part driver.Partition) ([]string, error) {
	p, err := d.find(ctx, part.Directory)
	if err == nil {
		_, err = d.recentConfig(ctx, p)
	}
	return nil, err
}

// Details returns the command that shows the project's log.
func (*Driver) Details(p driver.Partition) (version, log string) {
	if recorded, err := readState(p.Directory); err == nil && recorded.Project != "" {
		log = cmdline.New("docker", "compose", "--project-name", recorded.Project, "logs").String()
	}
	return "Compose", log
}

// OwnsFile implements contract.Hooks.
func (*Driver) OwnsFile(name string) bool { return name == stateName }

// The remaining methods are the hooks in which this driver has nothing to do.

// Anchors returns nil, so the agent identifies the directory by a sample of its files.
func (*Driver) Anchors(driver.Partition) []string { return nil }

// Generation returns zero: the driver cannot tell how recent a project's data is.
func (*Driver) Generation(driver.Partition) uint64 { return 0 }

// IsServer is true: Locate returns only the project's processes.
func (*Driver) IsServer(string) bool { return true }

// Servers is unsupported: a project is adopted by its directory.
func (*Driver) Servers() (map[string]int, error) { return nil, errors.ErrUnsupported }

// Vacate returns no steps: Preflight reports the conflicts on a destination.
func (*Driver) Vacate(context.Context, driver.Partition, []int) []hostcmd.Step { return nil }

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
