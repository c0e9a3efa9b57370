package nodeagent

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/transfer"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// Situation is the complete input to Decide for one partition.
type Situation struct {
	Self      cluster.NodeID
	Partition cluster.PartitionID
	// Synced is true if this process received the view from the controllers, rather than from the cache.
	Synced bool
	// Assignment is nil when the view has none.
	Assignment *cluster.Assignment
	// Topic is true if the view contains the partition's topic.
	Topic bool
	// Service is true if the partition belongs to a service such as a database, rather than to the log.
	Service bool
	// Unknown is true if the controllers were restored from a backup that predates the topic or the partition.
	Unknown bool
	// Restored describes the backup that the controllers were restored from, if any.
	Restored cluster.Restored
	// Nameless is the name of an Unknown topic, if another topic has since taken that name.
	Nameless string
	// Adopted is the move through which an operator or a restore requests the salvage of a copy that has no marker
	// here, or zero.
	Adopted cluster.MoveID
	// Arrived is true if the view contains an outcome that made this node the owner.
	Arrived bool
	// KeptBy is the node that still keeps its copy from the move that made this node the owner, if any.
	KeptBy cluster.NodeID
	// Cancelled lists the cancelled outbound moves that have no marker here.
	Cancelled []cluster.MoveID
	// Marked lists the copies with an outbound marker. The source side manages those.
	Marked []store.Identity
	// FailedAudit holds the copies in Marked whose audit failed. An operator may have them salvaged.
	FailedAudit []store.Identity
	// MovedAway holds the copies in Marked whose move has flipped, unless Assignment still shows that move.
	MovedAway []store.Identity
	// Busy is true while an inbound move controls the active copy.
	Busy bool
	// OpenEpoch is the epoch at which this process last opened the active copy, or zero. An assignment with a lower
	// epoch is stale.
	OpenEpoch cluster.Epoch
	// Offline is true while services may be started without the controllers: no leader answers, and the reachable
	// controllers and agents have been asked for the owner. NewerOwner is the node that one of them has named, if any.
	Offline    bool
	NewerOwner cluster.NodeID
	// Copies are the partition's directories.
	Copies []store.Copy

	// topicName is empty unless the Situation comes from a View that has the topic.
	topicName string
	// ended lists the moves whose outcome is in the view.
	ended []cluster.MoveID
	// forgotten holds the copies in Marked whose moves are all unknown to the controllers. They too may be salvaged.
	forgotten []store.Identity
}

// name returns the partition as operators write it.
func (s Situation) name() string {
	return cluster.FormatPartition(cmp.Or(s.topicName, "TOPIC"), s.Partition.Index)
}

// ActionKind is the type of an Action.
type ActionKind uint8

const (
	// ActCreate makes an initial, empty copy.
	ActCreate ActionKind = iota + 1
	// ActOpen opens the active copy at an epoch, or updates the epoch of an open copy.
	ActOpen
	// ActReopen restarts a service that exited or yielded, once a linearizable read confirms that this node owns it.
	ActReopen
	// ActReport tells the cluster that the partition is open.
	ActReport
	// ActClose stops serving and keeps the data.
	ActClose
	// ActRetire quarantines a copy, once a linearizable read confirms that its topic was deleted.
	ActRetire
	// ActRemove deletes a quarantined copy after the grace period, if a linearizable read allows it.
	ActRemove
	// ActStaging deletes orphaned staging data, if a linearizable read allows it.
	ActStaging
	// ActUnbegun reports a move as reclaimed if it was cancelled before it began on this node.
	ActUnbegun
	// ActAside quarantines a copy because its partition was recreated, here or on another node.
	ActAside
	// ActAdopt starts salvaging a copy's records into its topic.
	ActAdopt
	// ActProblem reports a problem that the agent cannot resolve.
	ActProblem
	// ActOutdated quarantines a log that had moved away, and that a disk rollback has put in place of the owner's.
	ActOutdated
	// ActResume starts a service without the controllers, if its copy's record still allows that.
	ActResume
	// ActYield stops and fences a service without the controllers, because a newer owner is known. It keeps the data.
	ActYield
)

func (k ActionKind) String() string {
	return [...]string{"none", "create", "open", "reopen", "report", "close", "retire", "remove", "staging", "unbegun",
		"aside", "adopt", "problem", "outdated", "resume", "yield"}[k]
}

// Action is one idempotent reconciliation step for a partition.
type Action struct {
	Kind     ActionKind
	Epoch    cluster.Epoch
	Identity store.Identity
	Place    store.Place
	Move     cluster.MoveID
	Problem  string
	// Owner is the newer owner of ActYield.
	Owner cluster.NodeID
	// lost means that Problem is about files that only an operator can recreate.
	lost bool
	// copy is the candidate for removal in an ActRemove.
	copy store.Copy
}

func (a Action) String() string {
	s := a.Kind.String()
	switch a.Kind {
	case ActYield:
		s += " to=" + string(a.Owner)
	case ActOpen, ActReopen, ActResume, ActReport:
		s += fmt.Sprintf(" epoch=%d", a.Epoch)
	case ActCreate, ActRetire, ActStaging, ActAside, ActOutdated:
		s += fmt.Sprintf(" identity=%d", a.Identity)
	case ActRemove:
		s += fmt.Sprintf(" %s identity=%d", a.Place, a.Identity)
	case ActAdopt:
		s += fmt.Sprintf(" move=%d identity=%d", a.Move, a.Identity)
	case ActUnbegun:
		s += fmt.Sprintf(" move=%d", a.Move)
	case ActProblem:
		s += ": " + a.Problem
	}
	return s
}

// Decide returns the actions to take for a partition. It is a pure function. It leaves marked copies to the source side
// of a move, and busy partitions to the destination side.
func Decide(s Situation) []Action {
	if s.Unknown || (s.Assignment != nil && s.Assignment.Unconfirmed) {
		// The restored controllers do not know the owner yet. An open copy was never handed off and stays open; take no
		// other action.
		if s.Nameless != "" && len(s.Copies) > 0 {
			return []Action{{Kind: ActProblem,
				Problem: fmt.Sprintf(
					"a copy of a topic %s that is newer than the backup from which the controllers were restored, "+
						"and its name has been reused: the copy is kept unchanged and belongs to no topic",
					s.Nameless)}}
		}
		return nil
	}
	adopt := decideAdopted(s)
	var active *store.Copy
	aside := adopt
	for i := range s.Copies {
		c := &s.Copies[i]
		switch c.Place {
		case store.Active:
			active = c
		case store.Staged:
			if !s.Busy && s.Synced {
				aside = append(aside, Action{Kind: ActStaging, Identity: c.Identity})
			}
		case store.Quarantined:
			if !slices.Contains(s.Marked, c.Identity) && s.Synced && s.Adopted == 0 && c.AdoptedAs == "" {
				aside = append(aside, Action{Kind: ActRemove, Place: c.Place, Identity: c.Identity, copy: *c})
			}
		}
	}
	if s.Synced {
		for _, m := range s.Cancelled {
			aside = append(aside, Action{Kind: ActUnbegun, Move: m})
		}
	}
	if actions := decideOffline(s, active); actions != nil {
		return actions // the cleanups need a controller
	}
	// Serving actions come first, so that a failing cleanup cannot block them.
	switch {
	case s.Busy || (s.Assignment != nil && s.Assignment.Epoch < s.OpenEpoch):
		return aside
	case s.Assignment != nil && s.Assignment.Owner == s.Self:
		if active == nil {
			// A quarantined copy may be the last one. Advice to discard it must not hide that the partition is missing.
			aside = slices.DeleteFunc(aside, func(a Action) bool { return a.Kind == ActRemove })
		}
		return append(decideOwned(s, active), aside...)
	}
	if s.Adopted != 0 && active != nil && !slices.Contains(s.Marked, active.Identity) {
		return aside // the active copy is about to be salvaged
	}
	return append(decideForeign(s, active), aside...)
}

// decideOffline starts or stops an owned service while no leader answers. It returns nil if it has nothing to do.
//
// Invariant I1: a move in flight does not matter, because no flip is possible without a freeze, and a frozen copy is
// not resumable. Only an operator's replacement gives a resumable copy another owner.
func decideOffline(s Situation, active *store.Copy) []Action {
	a := s.Assignment
	switch {
	case !s.Offline || !s.Service || active == nil || a == nil || a.Owner != s.Self:
		return nil
	case s.NewerOwner != "":
		return []Action{{Kind: ActYield, Owner: s.NewerOwner}}
	case !active.Resumable, active.Open && !active.Ended:
		return nil
	case a.Fresh != 0 && !a.Opened && active.Identity != store.Identity(a.Fresh):
		return nil // another copy is about to replace this one
	}
	return []Action{{Kind: ActResume, Epoch: a.OwnerEpoch}}
}

// decideAdopted starts the salvage that a forced outcome requests when this node has no marker for that move.
func decideAdopted(s Situation) []Action {
	if s.Adopted == 0 || !s.Synced {
		return nil
	}
	own := s.Assignment != nil && s.Assignment.Owner == s.Self
	// A copy whose audit has failed may outlast its salvage, so the others go first.
	failed := func(c store.Copy) bool { return slices.Contains(s.FailedAudit, c.Identity) }
	others := slices.DeleteFunc(slices.Clone(s.Copies), failed)
	for _, c := range slices.Concat(others, s.Copies) {
		served := c.Place == store.Active && (own || s.Busy)
		moving := slices.Contains(s.Marked, c.Identity) && !failed(c) && !slices.Contains(s.forgotten, c.Identity)
		if c.Place == store.Staged || served || c.Pending != nil || moving {
			continue
		}
		return []Action{{Kind: ActAdopt, Move: s.Adopted, Identity: c.Identity}}
	}
	if s.Busy {
		return nil // the move may yet release a copy
	}
	// There is no copy to salvage: all are in use or belong to other moves.
	return []Action{{Kind: ActAdopt, Move: s.Adopted}}
}

// decideOwned handles a partition that the view assigns to this node.
func decideOwned(s Situation, active *store.Copy) []Action {
	a := s.Assignment
	identity := store.Identity(s.Partition.Topic)
	// The old copy was declared lost, by an operator or because no node has it. Its replacement is not open yet.
	replacing := a.Fresh != 0 && !a.Opened
	if replacing {
		identity = store.Identity(a.Fresh)
		if active != nil && active.Identity != identity && s.Synced {
			return []Action{{Kind: ActAside, Identity: active.Identity}}
		}
	}
	if active == nil {
		hadCopy := a.Opened || s.Arrived || len(s.Marked) > 0 || a.OwnerEpoch > 1
		switch {
		case !s.Synced:
			return nil
		case s.Service && replacing && s.Restored.Predates(cluster.Revision(a.Fresh)):
			// Invariant I9: only the backup says that this copy is still to be created. Its directory may since have
			// been served and released, and taking it over again would let "topic delete" erase it.
			return []Action{{Kind: ActProblem, Problem: notCreatedFromBackup(s), lost: true}}
		case hadCopy && !replacing:
			// Invariant I9: replacing a lost copy with an empty log would hide the loss.
			return []Action{{Kind: ActProblem, Problem: missingCopy(s), lost: true}}
		}
		return []Action{
			{Kind: ActCreate, Identity: identity, Epoch: a.OwnerEpoch},
			{Kind: ActOpen, Epoch: a.OwnerEpoch},
			{Kind: ActReport, Epoch: a.OwnerEpoch},
		}
	}
	if s.Synced && !s.Service && a.Opened && slices.Contains(s.MovedAway, active.Identity) {
		// The partition has since come back in another copy, which is lost. This one can never be opened again.
		return []Action{{Kind: ActOutdated, Identity: active.Identity}}
	}
	if slices.Contains(s.Marked, active.Identity) {
		return decideMarked(s, active)
	}
	if active.Pending != nil {
		return []Action{
			{Kind: ActProblem, Problem: fmt.Sprintf("the copy of move %d waits for its flip and no move claims it",
				active.Pending.MoveID)},
		}
	}
	if s.Service && !s.Synced && !active.Open {
		// The cached view alone does not start a service: an operator may have restored the partition on another node
		// while this host was down. See decideOffline.
		return nil
	}
	var out []Action
	switch {
	case active.Ended, active.Yielded: // the view may predate a newer owner
		out = append(out, Action{Kind: ActReopen, Epoch: a.OwnerEpoch})
	case !active.Open || a.OwnerEpoch != s.OpenEpoch:
		out = append(out, Action{Kind: ActOpen, Epoch: a.OwnerEpoch})
	}
	if !a.Opened && s.Synced {
		out = append(out, Action{Kind: ActReport, Epoch: a.OwnerEpoch})
	}
	return out
}

func notCreatedFromBackup(s Situation) string {
	return fmt.Sprintf("the restored backup lists the partition as not started yet, and this node has no copy of it: "+
		"it may have been released since. To leave its files unmanaged, delete the topic. To serve it, run %q with "+
		"--dir DIRECTORY or --fresh", cmdline.StoreReplace.With(s.name(), "--node", s.Self))
}

// missingCopy describes an owned partition without files, and the remedy.
func missingCopy(s Situation) string {
	const problem = "this node owns the partition and has no copy of it: restore the data directory, or "
	if s.Service {
		return fmt.Sprintf("%srun %q with a backup or an old copy", problem,
			cmdline.StoreReplace.With(s.name(), "--node", s.Self, "--dir", "DIRECTORY"))
	}
	repair := fmt.Sprintf("%srun %q", problem, cmdline.PartitionRepair.With(s.name()))
	if s.KeptBy == "" {
		return repair
	}
	return fmt.Sprintf("%s; %s keeps the records from before the last move, and after the repair the status prints "+
		"the command that restores them", repair, s.KeptBy)
}

// decideMarked handles an owned copy with an outbound marker. Invariant I7: only the source side knows when the copy
// may accept writes, so opening goes through it and is refused until that is safe. A service that exited is restarted
// regardless of the move, unless it is frozen.
func decideMarked(s Situation, active *store.Copy) []Action {
	switch {
	case active.Ended, active.Yielded && s.Synced:
		return []Action{{Kind: ActReopen, Epoch: s.Assignment.OwnerEpoch}}
	case !s.Synced:
		return nil
	case !active.Open:
		return []Action{{Kind: ActOpen, Epoch: s.Assignment.OwnerEpoch}}
	case !s.Assignment.Opened:
		return []Action{{Kind: ActReport, Epoch: s.Assignment.OwnerEpoch}}
	}
	return nil
}

// decideForeign handles a partition that the view does not assign to this node.
func decideForeign(s Situation, active *store.Copy) []Action {
	if active == nil || !s.Synced {
		return nil
	}
	if !s.Topic {
		return []Action{{Kind: ActRetire, Identity: active.Identity}}
	}
	switch {
	case slices.Contains(s.Marked, active.Identity):
		return nil
	case active.Pending != nil:
		return []Action{
			{Kind: ActProblem, Problem: fmt.Sprintf("the copy of move %d waits for its flip and no move claims it",
				active.Pending.MoveID)},
		}
	case active.Released:
		return nil // its service may still run, so it stays listed as a retained copy
	case s.Service:
		// The service may still be running, even if this process did not start it.
		return []Action{{Kind: ActAside, Identity: active.Identity}}
	case active.Open:
		return []Action{{Kind: ActClose, Identity: active.Identity}}
	}
	return []Action{{Kind: ActProblem,
		Problem: fmt.Sprintf("a copy of a partition that another node owns, with no record of a move; "+
			"%q salvages its records, and %q deletes them",
			cmdline.PartitionAdopt.With(s.name(), "--from", s.Self),
			cmdline.PartitionDiscard.With(s.name(), "--from", s.Self))}}
}

// MayCreate reports whether an empty copy may be created for the given owner epoch. v must come from a linearizable
// read: a stale view can show a partition as new although it has since been written, moved away and reclaimed. An empty
// log would then acknowledge records alongside the real owner (invariant I1).
func MayCreate(v transfer.MoveView, self cluster.NodeID, epoch cluster.Epoch) (ok bool, why string) {
	a := v.Assignment
	switch {
	case a == nil:
		return false, "its topic is deleted"
	case a.Owner != self:
		return false, "it is owned by " + string(a.Owner)
	case a.OwnerEpoch != epoch:
		return false, fmt.Sprintf("this node has owned it since epoch %d, not %d", a.OwnerEpoch, epoch)
	case a.Opened:
		return false, "it was already opened"
	}
	return true, ""
}
