package nodeagent

import (
	"fmt"
	"slices"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/transfer"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// Situation is everything that a decision about one partition looks at.
type Situation struct {
	Self      cluster.NodeID
	Partition cluster.PartitionID
	// Synced says that the view came from the control plane in this process, not from the cache.
	Synced bool
	// Assignment is nil when the view has none.
	Assignment *cluster.Assignment
	// Topic says that the view has the partition's topic.
	Topic bool
	// Service says that a service serves the partition, not the log.
	Service bool
	// Unknown says that the controllers were restored from a backup that is older than the topic.
	Unknown bool
	// Nameless is the name of such a topic that belongs to another topic since.
	Nameless string
	// Adopted is the move by which an operator, or a restore, asks for the records of a copy that has no marker here;
	// zero for none.
	Adopted cluster.MoveID
	// Arrived says that the view has an outcome by which this node became the owner.
	Arrived bool
	// Cancelled are moves away that the view has as cancelled, and that have no marker here.
	Cancelled []cluster.MoveID
	// Marked are the identities of copies with an outbound marker: the source side owns them.
	Marked []store.Identity
	// Busy says that the destination side owns the active place.
	Busy bool
	// OpenEpoch is the epoch at which the active copy was opened last in this process; zero when never.
	// A view whose assignment has a lower one is behind.
	OpenEpoch cluster.Epoch
	// Copies are the partition's directories.
	Copies []store.Copy
}

// ActionKind says what to do.
type ActionKind uint8

const (
	// ActCreate makes an initial, empty copy.
	ActCreate ActionKind = iota + 1
	// ActOpen serves the active copy at an epoch, or re-stamps an open one.
	ActOpen
	// ActReopen asks (linearizable) whether this node still owns a partition whose service has ended by itself, and has
	// it started again.
	ActReopen
	// ActReport tells the cluster that the partition is open.
	ActReport
	// ActClose stops serving and keeps the data.
	ActClose
	// ActRetire asks (linearizable) whether the topic is gone, and then sets the copy aside.
	ActRetire
	// ActRemove asks whether a copy that lies aside may go, and removes it after the grace.
	ActRemove
	// ActStaging asks whether staging that no move claims may go.
	ActStaging
	// ActUnbegun reports that nothing is left of a cancelled move: it never began here.
	ActUnbegun
	// ActAside sets a copy aside that lies where another one has to begin, or that another node's has replaced.
	ActAside
	// ActAdopt has the records of a copy put into the topic again.
	ActAdopt
	// ActProblem reports what nobody here can resolve.
	ActProblem
)

func (k ActionKind) String() string {
	return [...]string{"none", "create", "open", "reopen", "report", "close", "retire", "remove", "staging", "unbegun",
		"aside", "adopt", "problem"}[k]
}

// Action is one thing to do about a partition. They are idempotent.
type Action struct {
	Kind     ActionKind
	Epoch    cluster.Epoch
	Identity store.Identity
	Place    store.Place
	Move     cluster.MoveID
	Problem  string
}

func (a Action) String() string {
	s := a.Kind.String()
	switch a.Kind {
	case ActOpen, ActReopen, ActReport:
		s += fmt.Sprintf(" epoch=%d", a.Epoch)
	case ActCreate, ActRetire, ActStaging, ActAside:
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

// Decide says what this agent does about a partition that is in a situation. Pure. What belongs to a move
// is left to the move's two sides: a marked copy to the source, a busy partition to the destination.
func Decide(s Situation) []Action {
	if s.Unknown || (s.Assignment != nil && s.Assignment.Unconfirmed) {
		// Restored controllers don't know who owns it. What is open was never given away and stays so; nothing else
		// happens.
		if s.Nameless != "" && len(s.Copies) > 0 {
			return []Action{{Kind: ActProblem,
				Problem: fmt.Sprintf(
					"a copy of a topic %s that is newer than the backup from which the controllers were restored, "+
						"and its name has been reused: it is kept unchanged and belongs to no topic", s.Nameless)}}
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
				aside = append(aside, Action{Kind: ActRemove, Place: store.Quarantined, Identity: c.Identity})
			}
		}
	}
	if s.Synced {
		for _, m := range s.Cancelled {
			aside = append(aside, Action{Kind: ActUnbegun, Move: m})
		}
	}
	// Serving comes first: what lies aside, and can't be removed, must not be in its way.
	switch {
	case s.Busy || (s.Assignment != nil && s.Assignment.Epoch < s.OpenEpoch):
		return aside
	case s.Assignment != nil && s.Assignment.Owner == s.Self:
		return append(decideOwned(s, active), aside...)
	}
	if s.Adopted != 0 && active != nil && !slices.Contains(s.Marked, active.Identity) {
		return aside // its copy is about to be salvaged
	}
	return append(decideForeign(s, active), aside...)
}

// decideAdopted begins what an outcome asks for that no marker of this node is of. Pure.
func decideAdopted(s Situation) []Action {
	if s.Adopted == 0 || !s.Synced || s.Busy {
		return nil
	}
	own := s.Assignment != nil && s.Assignment.Owner == s.Self
	for _, c := range s.Copies {
		served := c.Place == store.Active && own
		if c.Place == store.Staged || served || c.Pending != nil || slices.Contains(s.Marked, c.Identity) {
			continue
		}
		return []Action{{Kind: ActAdopt, Move: s.Adopted, Identity: c.Identity}}
	}
	// Nothing is here that another move does not speak for.
	return []Action{{Kind: ActAdopt, Move: s.Adopted}}
}

// decideOwned is decide for a partition that the view says is this node's.
func decideOwned(s Situation, active *store.Copy) []Action {
	a := s.Assignment
	identity := store.Identity(s.Partition.Topic)
	if a.Fresh != 0 && !a.Opened {
		identity = store.Identity(a.Fresh)
		if active != nil && active.Identity != identity && s.Synced {
			return []Action{{Kind: ActAside, Identity: active.Identity}}
		}
	}
	if active == nil {
		switch {
		case !s.Synced:
			return nil
		case a.Fresh != 0 && !a.Opened:
			// What was there is given up for lost, by an operator's word or since no node has it.
		case a.Opened || s.Arrived || len(s.Marked) > 0 || a.OwnerEpoch > 1:
			// Invariant I9: an empty log in place of a lost copy would hide the loss.
			return []Action{{Kind: ActProblem, Problem: missingCopy(s.Service)}}
		}
		return []Action{
			{Kind: ActCreate, Identity: identity, Epoch: a.OwnerEpoch},
			{Kind: ActOpen, Epoch: a.OwnerEpoch},
			{Kind: ActReport, Epoch: a.OwnerEpoch},
		}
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
		// Another node may have the partition by an operator's word, who has restored it there while this host was
		// away.
		return nil
	}
	var out []Action
	switch {
	case active.Ended:
		out = append(out, Action{Kind: ActReopen, Epoch: a.OwnerEpoch})
	case !active.Open || a.OwnerEpoch != s.OpenEpoch:
		out = append(out, Action{Kind: ActOpen, Epoch: a.OwnerEpoch})
	}
	if !a.Opened && s.Synced {
		out = append(out, Action{Kind: ActReport, Epoch: a.OwnerEpoch})
	}
	return out
}

// missingCopy describes an owned partition without files, and the remedy.
func missingCopy(service bool) string {
	const problem = "this node owns the partition and has no copy of it: restore the data directory, or "
	if service {
		return problem + "delete the topic"
	}
	return problem + "run \"naradctl-plane cluster partition repair TOPIC/INDEX\""
}

// decideMarked is decideOwned for a copy with an outbound marker. Invariant I7: the source side alone knows
// when it may accept writes. It is asked to open one that it could not open when it fenced, and refuses
// for as long as it must. One that was open, and whose service has ended, is opened again whatever the move does:
// unless it is frozen.
func decideMarked(s Situation, active *store.Copy) []Action {
	switch {
	case active.Ended:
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

// decideForeign is decide for a partition that the view does not say is this node's.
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
	case s.Service:
		// Its service may run still, although this process has not opened it.
		return []Action{{Kind: ActAside, Identity: active.Identity}}
	case active.Open:
		return []Action{{Kind: ActClose, Identity: active.Identity}}
	}
	return []Action{{Kind: ActProblem,
		Problem: "a copy of a partition that another node owns, with no record of a move; " +
			"it is kept until \"naradctl-plane cluster partition discard TOPIC/INDEX --from THIS-NODE\" removes it"}}
}

// MayDropStaging says whether the staging of a move that no one here works on may go, after a
// linearizable read of that move; why not, otherwise.
func MayDropStaging(v transfer.MoveView) (ok bool, why string) {
	switch {
	case v.Assignment == nil:
		return true, ""
	case v.Current:
		return false, "its move is current"
	case v.Owner == nil || v.Owner.Status != cluster.NodeAlive:
		// Invariant I9: it may be the last copy.
		return false, fmt.Sprintf("owner %s is dead", v.Assignment.Owner)
	case !v.Assignment.Opened:
		return false, fmt.Sprintf("owner %s has not opened the partition", v.Assignment.Owner)
	}
	return true, ""
}

// MayRemove says the same of a copy that was set aside because its topic was deleted.
func MayRemove(v transfer.MoveView) (ok bool, why string) {
	if v.Assignment != nil {
		return false, fmt.Sprintf("its topic exists, owner is %s, and its copy did not come from this one; "+
			"\"naradctl-plane cluster partition discard TOPIC/INDEX --from THIS-NODE\" removes it", v.Assignment.Owner)
	}
	return true, ""
}

// MayCreate says whether an empty copy of a partition may be made, by a linearizable read and the owner's epoch for
// which it was decided. A view that is behind may show a partition as new to this node which was written, moved on and
// reclaimed since: an empty log in its place would acknowledge records beside the owner (invariant I1).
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
