package redis

import (
	"context"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/drivers/contract"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbaudit"
	"github.com/naradctl/naradctl-plane/internal/host/openfiles"
)

var _ contract.Database = (*Driver)(nil)

// Traits implements contract.Hooks.
func (*Driver) Traits() contract.Traits {
	return contract.Traits{
		KnowsFiles: true, MapsAddresses: true,
		ListenAdvice: "give the store a password_file on each host, set that password and add its host's address " +
			"to bind with CONFIG SET",
	}
}

// Extras implements contract.Hooks.
func (d *Driver) Extras() contract.Extras {
	return contract.Extras{
		Tenancy:   d,
		FileAudit: &contract.FileAudit{Report: d.report, Compare: dbaudit.Redis},
		Units:     units{d.host, d}, Pauses: d, IsOtherServer: d.isOtherServer, Refusal: d.refusal,
		LacksData: d.LacksData, RestoreWarnings: d.RestoreWarnings, AwaitConfigured: d.AwaitConfigured,
		ForwardingAccess: d.ForwardingAccess, FindRelocation: d.findRelocation,
	}
}

// The remaining methods are the hooks in which this driver has nothing to do.

// NumericOwners is false: the files belong to the server's user on each host.
func (*Driver) NumericOwners() bool { return false }

// Start is Open: the directory always holds the driver's state.
func (d *Driver) Start(ctx context.Context, p driver.Partition) error { return d.Open(ctx, p, false) }

// NoteServers ignores the processes: the driver finds the server itself.
func (*Driver) NoteServers(driver.Partition, []openfiles.Process) {}

// StopWarning is empty: a stop that loses writes fails the freeze.
func (*Driver) StopWarning(driver.Partition) string { return "" }
