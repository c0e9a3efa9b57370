package controller

import (
	"slices"

	"github.com/naradctl/naradctl-plane/consensus"
	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// voteElsewhere answers who would change the voters while the controllers are none.
func (c *Controller) voteElsewhere() error {
	keeper := c.backend.Status().Keeper
	if keeper == "" {
		return nil
	}
	return cluster.Blocked(keeper+" manages its own members",
		"%s keeps the log and manages its own members: "+
			"a controller joins when it is started with controller.backend %s "+
			"and the same prefix, and is removed automatically a day after it stops", keeper, keeper)
}

// failureTolerance is how many more voters may fail with a leader still elected. self counts as active. Where they do
// not vote, one is enough.
func failureTolerance(st consensus.Status) int {
	voters, active := 0, 0
	for _, m := range st.Members {
		if m.Role != consensus.Voter {
			continue
		}
		voters++
		if m.Active || m.ID == st.Self {
			active++
		}
	}
	if st.Keeper != "" {
		return max(0, active-1)
	}
	return max(0, active-(voters/2+1))
}

// memberByName finds a member; false when there is none.
func memberByName(st consensus.Status, name cluster.ControllerName) (consensus.MemberStatus, bool) {
	return find(st.Members, func(m consensus.MemberStatus) bool { return m.Name == string(name) })
}

func memberByID(st consensus.Status, id consensus.ID) (consensus.MemberStatus, bool) {
	return find(st.Members, func(m consensus.MemberStatus) bool { return m.ID == id })
}

// find returns the first element that is meant; false when there is none.
func find[T any](list []T, meant func(T) bool) (none T, ok bool) {
	if i := slices.IndexFunc(list, meant); i >= 0 {
		return list[i], true
	}
	return none, false
}
