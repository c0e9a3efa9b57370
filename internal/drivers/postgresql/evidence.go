package postgresql

import "github.com/naradctl/naradctl-plane/internal/destroy"

// The evidence on which the driver deletes files.
var (
	walArchive    = destroy.Scratch("the driver's packed copy of the WAL directory")
	initdbOutput  = destroy.Scratch("an initdb that was never served")
	copiedLog     = destroy.Scratch("the source's server log in a new standby")
	standbySlot   = destroy.Scratch("a standby's copy of the source's replication slot")
	standbyHelper = destroy.Scratch("a standby's socket, password file or promotion trigger")
	fetchedFile   = destroy.Scratch("a copy of a history file in the WAL archive")

	checkedManifest   = destroy.Scratch("the manifest of a base backup that has been verified")
	standbyStatusFile = destroy.Scratch("a standby's note that its source archives a segment")
)
