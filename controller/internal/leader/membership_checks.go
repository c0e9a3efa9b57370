package leader

import (
	"slices"

	"github.com/naradctl/naradctl-plane/consensus"
	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// checkOwnMembership refuses membership changes if an external system, such as etcd, keeps the log.
func (s *MembershipService) checkOwnMembership() error {
	keeper := s.backend.Status().Keeper
	if keeper == "" {
		return nil
	}
	return cluster.Blocked(keeper+" manages its own members",
		"%s keeps the log and manages its own members: "+
			"a controller joins when it is started with controller.backend %s "+
			"and the same prefix, and is removed automatically a day after it stops", keeper, keeper)
}

// failureTolerance returns how many more voters may fail before no leader can be elected. This member counts as active.
// With an external log, one controller is enough.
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

func memberByName(st consensus.Status, name cluster.ControllerName) (consensus.MemberStatus, bool) {
	return find(st.Members, func(m consensus.MemberStatus) bool { return m.Name == string(name) })
}

func memberByID(st consensus.Status, id consensus.ID) (consensus.MemberStatus, bool) {
	return find(st.Members, func(m consensus.MemberStatus) bool { return m.ID == id })
}

// find returns the first element that matches.
func find[T any](list []T, match func(T) bool) (none T, ok bool) {
	if i := slices.IndexFunc(list, match); i >= 0 {
		return list[i], true
	}
	return none, false
}
