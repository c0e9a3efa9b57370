package cluster

import (
	"fmt"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cmdline"
)

// SetupAdmin is the user to whom "setup" grants the admin role. No node can have this name.
const SetupAdmin = "admin@setup"

// Recovery lists the tasks that remain after a restore. The zero value means that no task remains.
type Recovery struct {
	// Voters is the number of voting controllers before the restore, until it is reached again or given up.
	Voters uint32
	// GrantsAsOf is the time to which grants and tokens were rolled back, until an admin has reviewed them.
	GrantsAsOf time.Time
}

// GrantsWarning describes the rollback of the grants, and how to review them.
func (r Recovery) GrantsWarning() string {
	return fmt.Sprintf("the restore rolled grants and tokens back to %s: any that were revoked later are valid "+
		"again, and newer ones are gone; review %q, then run %q", r.GrantsAsOf.UTC().Format(time.RFC3339),
		cmdline.AccessList, cmdline.SnapshotAccept.With("grants"))
}

// RestoreAdvice ends a message about controllers that may be lost.
var RestoreAdvice = fmt.Sprintf(`restore the controllers: "%s HOST…", with all hosts that remain`,
	cmdline.Setup.With("--restore"))

// Resets lists what a restore has reset and the agents cannot recover. enforced tells whether the backup has access
// control.
func (r Recovery) Resets(enforced bool) []string {
	grants := r.GrantsWarning()
	if !enforced {
		grants = "access control is off, as in the backup; any later grants and tokens are gone"
	}
	return []string{
		grants,
		"partitions whose evacuation began after the backup do not return to their hosts",
		"moves in flight are cancelled, including those that waited for a cutover",
		"later drains, setting changes and deletions of topics are undone",
	}
}
