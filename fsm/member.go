package fsm

import (
	"fmt"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
)

// refused returns the result of a command that was refused with err.
func refused(err error) Result {
	if e := cluster.AsError(err); e != nil {
		return Result{Err: e}
	}
	return Result{Err: cluster.Errorf(cluster.ReasonBug, "%v", err)}
}

func (st *state) setSettings(c *storagev1.SetSettings) Result {
	s := settings(c.GetSettings())
	if err := s.Validate(); err != nil {
		return refused(err)
	}
	if s == st.settings {
		return Result{}
	}
	st.event(cluster.EventSettingsChanged, "", "", settingsChanges(st.settings, s))
	st.settings = s
	st.set(keySettings, marshal(SettingsRecord(s)))
	st.change(cluster.Change{Settings: &s})
	return Result{}
}

func (st *state) putController(c *storagev1.PutController) Result {
	return st.controllerPut(cluster.Controller{
		Name: cluster.ControllerName(c.GetName()), RaftID: cluster.RaftID(c.GetRaftId()), Address: c.GetAddress(),
		StoreID: cluster.StoreID(c.GetStoreId()), Learner: c.GetLearner(),
	})
}

// controllerPut records a consensus member. If its raft id is zero, a new member gets the next id and a known member
// keeps its own.
func (st *state) controllerPut(c cluster.Controller) Result {
	if err := cluster.ValidateControllerName(c.Name); err != nil {
		return refused(err)
	}
	old, known := st.controllers[c.Name]
	if known && old.StoreID != c.StoreID {
		return refused(cluster.Errorf(cluster.ReasonForeignStore,
			"controller %s is known with data directory %s, not %s: its disk was wiped or belongs to another "+
				"controller; run %q, then start it with --join", c.Name, old.StoreID, c.StoreID,
			cmdline.ControllersRemove.With(c.Name)))
	}
	if c.RaftID == 0 {
		if known {
			return Result{Value: uint64(old.RaftID)}
		}
		c.RaftID = cluster.RaftID(st.nextRaftID)
	}
	if known && old == c {
		return Result{Value: uint64(c.RaftID)}
	}
	if uint64(c.RaftID) >= st.nextRaftID {
		st.nextRaftID = uint64(c.RaftID) + 1
		st.set(keyNextRaftID, value64(st.nextRaftID))
	}
	st.controllers[c.Name] = c
	st.set(keyString(prefixController, string(c.Name)), marshal(controllerRecord(c)))
	st.change(cluster.Change{Controller: &c})
	st.noteVoters()
	kind := cluster.EventControllerChanged
	switch {
	case !known:
		kind = cluster.EventControllerAdded
	case old.Learner && !c.Learner:
		kind = cluster.EventControllerPromoted
	}
	st.event(kind, string(c.Name), "", fmt.Sprintf("at %s, raft id %d", c.Address, c.RaftID))
	return Result{Value: uint64(c.RaftID)}
}

func (st *state) removeController(c *storagev1.RemoveController) Result {
	name := cluster.ControllerName(c.GetName())
	if _, ok := st.controllers[name]; !ok {
		return Result{}
	}
	delete(st.controllers, name)
	st.dropAdmission(cluster.ControllerAdmission + string(name))
	st.delete(keyString(prefixController, string(name)))
	st.change(cluster.Change{ControllerRemoved: name})
	st.event(cluster.EventControllerRemoved, string(name), "", "")
	return Result{}
}
