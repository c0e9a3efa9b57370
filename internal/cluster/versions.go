package cluster

import "strings"

// CheckVersions refuses to move a store's data between nodes that report different versions of the store. A node that
// does not report the store has no version to compare.
func CheckVersions(store string, from, to Node) *Error {
	old, known := from.Keeps(store)
	has, offered := to.Keeps(store)
	if !known || !offered || old.Fits == has.Fits {
		return nil
	}
	return Blocked(string(to.ID)+" has "+describeFits(has),
		"data of store %s can't move from node %s, which has %s, to node %s, which has %s",
		store, from.ID, describeFits(old), to.ID, describeFits(has))
}

// CheckMoveVersions is CheckVersions for a's move in flight. copiesFiles means that the move is known not to be warm.
//
// Two kinds of moves are exempt. The destination of an operator's warm move checks the data itself, and a stranded
// service is down until its move completes.
func CheckMoveVersions(a Assignment, store string, owner, target Node, copiesFiles bool) *Error {
	from, _ := owner.Keeps(store)
	to, _ := target.Keeps(store)
	if a.Failure.Stranded || a.Origin() == ByOperator && !copiesFiles && from.FitsWarm(to) {
		return nil
	}
	return CheckVersions(store, owner, target)
}

func describeFits(s NodeStore) string {
	if s.Fits == "" {
		return "no version"
	}
	return strings.TrimSpace(s.Fits)
}
