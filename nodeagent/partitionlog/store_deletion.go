package partitionlog

import "github.com/naradctl/naradctl-plane/internal/destroy"

// The evidence on which the log deletes, truncates or overwrites files.
var (
	stateOutput   = destroy.Scratch("a state file that is being written")
	pendingMarker = destroy.Scratch("a pending-flip marker")
	stagedData    = destroy.Scratch("a staged file, which is not part of a partition yet")
	rewriteOutput = destroy.Scratch("the temporary output of a repair or a renumbering")

	tornTail   = destroy.Uncommitted("a write that a crash interrupted")
	hiddenTail = destroy.Uncommitted("records above the high watermark")
	newSegment = destroy.Uncommitted("a segment at the log's end")

	// The retention that moved the log start is the one last given to SetRetention. Its caller confirms it.
	belowLogStart = destroy.Expired("a segment below the durable log start")

	renameTwin  = destroy.Redundant("a rename was interrupted, and the active place has the same copy")
	deletedCopy = destroy.Decided("the caller of Delete has confirmed it")
	inTrash     = destroy.Decided("it is in the trash")
)

func (s *Store) gate() destroy.FS { return destroy.On(s.fs) }
