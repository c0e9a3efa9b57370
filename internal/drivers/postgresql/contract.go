package postgresql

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
		ListenAdvice: "add its host's address to listen_addresses and the clients to pg_hba.conf",
	}
}

// Extras implements contract.Hooks.
func (d *Driver) Extras() contract.Extras {
	return contract.Extras{
		Tenancy:   d,
		FileAudit: &contract.FileAudit{Report: d.report, Compare: dbaudit.PostgreSQL},
		Units:     units{d.host, d}, Libraries: d, Unlogged: d,
		ArchiveFailure: d.ArchiveFailure, SubscriptionFailure: d.SubscriptionFailure,
		PrepareFreeze: d.PrepareFreeze, Unpromoted: d.Unpromoted, Refusal: d.refusal,
		ForwardingAccess: d.ForwardingAccess, FindRelocation: d.findRelocation,
	}
}

// The remaining methods are the hooks in which this driver has nothing to do.

// NumericOwners is false: the files belong to the server's user on each host.
func (*Driver) NumericOwners() bool { return false }

// OwnsFile is false: the driver does not recreate deleted files.
func (*Driver) OwnsFile(string) bool { return false }

// CheckAdoption accepts every server: Offer reports what would block its move.
func (*Driver) CheckAdoption(context.Context, driver.Partition) ([]string, error) { return nil, nil }

// Start is Open: an empty directory is never a cluster.
func (d *Driver) Start(ctx context.Context, p driver.Partition) error { return d.Open(ctx, p, false) }

// NoteServers ignores the processes: the driver finds the postmaster itself.
func (*Driver) NoteServers(driver.Partition, []openfiles.Process) {}

// StopWarning is empty: a stop that loses writes fails the freeze.
func (*Driver) StopWarning(driver.Partition) string { return "" }
