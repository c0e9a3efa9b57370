package controller

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/consensus"
	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/controller/drain"
	"github.com/naradctl/naradctl-plane/internal/controller/snapshot"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	storagev1 "github.com/naradctl/naradctl-plane/proto/naradplane/storage/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// reconcileMembers makes the controller records agree with the consensus configuration, by one step per member. busy
// reports that a learner is still joining, so another call is needed soon.
//
// A member without a record gets one, which is how the initial members are recorded. A recorded voter that is not a
// member has been removed, so its record is deleted. A recorded learner that is not a member is still joining, so it is
// added again.
func (c *Controller) converge(ctx context.Context, w snapshot.State) (busy bool, err error) {
	st := c.backend.Status()
	for _, m := range st.Members {
		rec, known := recorded(w.Controllers, m.ID)
		if m.Role == consensus.Learner {
			busy = true
			if err := c.promote(ctx, m); err == nil {
				m.Role = consensus.Voter
			} else if !errors.Is(err, consensus.ErrNotReady) {
				c.log.Info("learner not promoted yet", zap.String("controller", m.Name), zap.Error(err))
			}
		}
		want := recordOf(m)
		if known && rec == want {
			continue
		}
		if _, err := c.put(ctx, want, ""); err != nil {
			return busy, fmt.Errorf("record controller %s: %w", m.Name, err)
		}
	}
	for _, rec := range w.Controllers {
		if _, ok := memberByID(st, consensus.ID(rec.RaftID)); ok {
			continue
		}
		if rec.Learner {
			busy = true
			if err := c.addLearner(ctx, rec); err != nil {
				c.log.Warn("adding the controller failed, retrying", zap.String("controller", string(rec.Name)),
					zap.Error(err))
			}
			continue
		}
		if err := c.forget(ctx, rec.Name); err != nil {
			return busy, err
		}
	}
	return busy, nil
}

// recordOf is the record that a member should have.
func recordOf(m consensus.MemberStatus) cluster.Controller {
	return cluster.Controller{
		Name: cluster.ControllerName(m.Name), RaftID: cluster.RaftID(m.ID), Address: m.Address,
		StoreID: cluster.StoreID(m.StoreID), Learner: m.Role == consensus.Learner,
	}
}

func recorded(cs []cluster.Controller, id consensus.ID) (cluster.Controller, bool) {
	return find(cs, func(c cluster.Controller) bool { return c.RaftID == cluster.RaftID(id) })
}

func (c *Controller) put(ctx context.Context, rec cluster.Controller, requestID string) (fsm.Result, error) {
	return c.do(ctx, requestID, &storagev1.PutController{
		Name: string(rec.Name), RaftId: uint64(rec.RaftID), Address: rec.Address, StoreId: string(rec.StoreID),
		Learner: rec.Learner,
	})
}

func (c *Controller) forget(ctx context.Context, name cluster.ControllerName) error {
	_, err := c.do(ctx, "", &storagev1.RemoveController{Name: string(name)})
	if err != nil {
		return fmt.Errorf("remove the record of controller %s: %w", name, err)
	}
	return nil
}

func (c *Controller) promote(ctx context.Context, m consensus.MemberStatus) error {
	pctx, cancel := context.WithTimeout(ctx, c.cfg.ProposeTimeout)
	defer cancel()
	if err := c.backend.Promote(pctx, m.ID); err != nil {
		return err
	}
	c.log.Info("controller promoted to voter", zap.String("controller", m.Name))
	return nil
}

func (c *Controller) addLearner(ctx context.Context, rec cluster.Controller) error {
	actx, cancel := context.WithTimeout(ctx, c.cfg.ProposeTimeout)
	defer cancel()
	return c.backend.AddLearner(actx, consensus.Member{
		ID: consensus.ID(rec.RaftID), Name: string(rec.Name), Address: rec.Address, StoreID: string(rec.StoreID),
		Role: consensus.Learner,
	})
}

// AddController admits a controller as a learner, and returns its record and all records. It is idempotent. The leader
// loop promotes the learner once it has caught up.
func (c *Controller) AddController(
	ctx context.Context, req *planev1.AddControllerRequest,
) (*planev1.AddControllerResponse, error) {
	id, bad := requestID(ctx, req)
	name := cluster.ControllerName(req.GetName())
	done, err := c.lead(ctx, cluster.ValidateControllerName(name), checkAddress(req.GetAddress()),
		checkStore(req.GetStoreId()), bad, c.voteElsewhere())
	if err != nil {
		return nil, err
	}
	defer done()
	if _, err := c.converge(ctx, c.readSummary()); err != nil {
		return nil, err
	}
	joins := cluster.Controller{
		Name: name, Address: req.GetAddress(), StoreID: cluster.StoreID(req.GetStoreId()), Learner: true,
	}
	if err := c.namesake(joins); err != nil {
		return nil, err
	}
	// Write the record first: it assigns the Raft ID, which is never reused.
	if _, err := c.put(ctx, joins, id); err != nil {
		return nil, err
	}
	w := c.readSummary()
	res := &planev1.AddControllerResponse{Revision: uint64(w.Revision), ClusterId: string(c.cfg.ClusterID)}
	for _, k := range w.Controllers {
		m := wire.ControllerToProto(k)
		if res.Controllers = append(res.Controllers, m); k.Name == name {
			joins, res.Controller = k, m
		}
	}
	if res.Controller == nil {
		return nil, cluster.NotFound("controller %s was removed concurrently", name)
	}
	if _, member := memberByID(c.backend.Status(), consensus.ID(joins.RaftID)); !member {
		if err := c.addLearner(ctx, joins); err != nil {
			return nil, c.memberError("add controller "+string(name), err)
		}
	}
	c.log.Info("controller added as a learner", zap.String("controller", string(name)),
		zap.Uint64("raft_id", uint64(joins.RaftID)))
	c.wake()
	return res, nil
}

// checkNameInUse refuses a new controller that has the name of a running one. The state machine's refusal would advise
// removing the running controller.
func (c *Controller) namesake(joins cluster.Controller) error {
	st := c.backend.Status()
	m, ok := memberByName(st, joins.Name)
	if !ok || m.StoreID == string(joins.StoreID) || m.Address == joins.Address || !m.Active && m.ID != st.Self {
		return nil
	}
	return cluster.Errorf(cluster.ReasonForeignStore,
		"controller %s is already running at %s with another data directory: give the new controller a different name",
		joins.Name, m.Address).
		By(fmt.Sprintf("controller %s runs at %s", joins.Name, m.Address))
}

// memberError converts the error of a membership change to an API error.
func (c *Controller) memberError(what string, err error) error {
	switch {
	case errors.Is(err, consensus.ErrNotLeader), errors.Is(err, consensus.ErrStopped):
		return unavailable(cluster.CauseLeaderChanged, "%s: controller %s is no longer the leader", what, c.cfg.Name)
	case errors.Is(err, errAlone):
		return cluster.Blocked("there is no other voter", "%s: there is no other voter", what)
	}
	return fmt.Errorf("%s: %w", what, err)
}

// RemoveController removes a member if that is safe for the quorum. To remove itself, the leader transfers leadership
// and returns ReasonNoLeader; the client's retry then reaches the new leader.
func (c *Controller) RemoveController(
	ctx context.Context, req *planev1.RemoveControllerRequest,
) (*planev1.RemoveControllerResponse, error) {
	name := cluster.ControllerName(req.GetName())
	done, err := c.lead(ctx, cluster.ValidateControllerName(name), c.voteElsewhere())
	if err != nil {
		return nil, err
	}
	defer done()
	w := c.readSummary()
	_, member := memberByName(c.backend.Status(), name)
	if !member && !slices.ContainsFunc(w.Controllers, func(k cluster.Controller) bool { return k.Name == name }) {
		return nil, cluster.NoController(name)
	}
	if err := c.removeMember(ctx, w, name, req.GetForce()); err != nil {
		return nil, err
	}
	return &planev1.RemoveControllerResponse{Revision: c.revision()}, nil
}

// removeMember removes a controller from the consensus configuration and deletes its record. It is idempotent. The
// caller holds the leader lock.
func (c *Controller) removeMember(
	ctx context.Context, w snapshot.State, name cluster.ControllerName, force bool,
) error {
	st := c.backend.Status()
	m, ok := memberByName(st, name)
	if !ok {
		return c.forget(ctx, name)
	}
	if m.Role == consensus.Learner {
		// Delete the record first: reconcileMembers would add a recorded learner again.
		if err := c.forget(ctx, name); err != nil {
			return err
		}
		return c.removeFromLog(ctx, m)
	}
	remove := map[consensus.ID]bool{m.ID: true}
	if err := drain.CheckVoters(st, remove, w.Settings.MinVoters, force); err != nil {
		if drain.CheckVoters(st, remove, w.Settings.MinVoters, true) == nil {
			err.Message = err.Blockers[0] + " (override: --force)"
		}
		return err
	}
	if m.ID == st.Self {
		leader, err := c.transfer(ctx, 0)
		if err != nil {
			return c.memberError(fmt.Sprintf("transfer leadership from %s before removing it", name), err)
		}
		return unavailable(cluster.CauseLeaderChanged, "leadership moved from %s to %s; retry to finish the removal",
			name, leader)
	}
	if err := c.removeFromLog(ctx, m); err != nil {
		return err
	}
	return c.forget(ctx, name)
}

func (c *Controller) removeFromLog(ctx context.Context, m consensus.MemberStatus) error {
	rctx, cancel := context.WithTimeout(ctx, c.cfg.ProposeTimeout)
	defer cancel()
	if err := c.backend.Remove(rctx, m.ID); err != nil {
		return c.memberError("remove controller "+m.Name, err)
	}
	c.log.Info("controller removed", zap.String("controller", m.Name), zap.Uint64("raft_id", uint64(m.ID)))
	return nil
}

// PromoteController makes a learner a voter, as the leader loop does automatically. It returns ReasonBlocked, with the
// lag, if the learner has not caught up.
func (c *Controller) PromoteController(
	ctx context.Context, req *planev1.PromoteControllerRequest,
) (*planev1.PromoteControllerResponse, error) {
	name := cluster.ControllerName(req.GetName())
	done, err := c.lead(ctx, cluster.ValidateControllerName(name), c.voteElsewhere())
	if err != nil {
		return nil, err
	}
	defer done()
	m, ok := memberByName(c.backend.Status(), name)
	switch {
	case !ok:
		return nil, cluster.NoController(name)
	case m.Role == consensus.Voter:
		return &planev1.PromoteControllerResponse{Revision: c.revision(), Already: true}, nil
	}
	if err := c.promote(ctx, m); errors.Is(err, consensus.ErrNotReady) {
		return nil, cluster.Blocked(fmt.Sprintf("%s is %d entries behind", name, m.Lag),
			"learner %s is not caught up: it is %d entries behind%s; it is promoted automatically when it catches up",
			name, m.Lag, map[bool]string{true: "", false: " and is unreachable"}[m.Active])
	} else if err != nil {
		return nil, c.memberError("promote controller "+string(name), err)
	}
	if _, err := c.converge(ctx, c.readSummary()); err != nil {
		return nil, err
	}
	return &planev1.PromoteControllerResponse{Revision: c.revision()}, nil
}

// TransferLeadership hands leadership to a voter, or to the most up-to-date other one when none is named, and
// returns the new leader's name.
func (c *Controller) TransferLeadership(
	ctx context.Context, req *planev1.TransferLeadershipRequest,
) (*planev1.TransferLeadershipResponse, error) {
	to := cluster.ControllerName(req.GetTo())
	if to != "" {
		if err := cluster.ValidateControllerName(to); err != nil {
			return nil, cluster.Invalid("to", "%v", err)
		}
	}
	if err := c.Confirm(ctx); err != nil {
		return nil, err
	}
	var id consensus.ID
	if to != "" {
		m, ok := memberByName(c.backend.Status(), to)
		switch {
		case !ok:
			return nil, cluster.NoController(to)
		case m.Role == consensus.Learner:
			return nil, cluster.Blocked(string(to)+" is a learner",
				"controller %s is a learner; it can lead once it is promoted", to)
		}
		id = m.ID
	}
	leader, err := c.transfer(ctx, id)
	if err != nil {
		return nil, c.memberError("transfer leadership", err)
	}
	return &planev1.TransferLeadershipResponse{Leader: string(leader)}, nil
}

var errAlone = errors.New("there is no other voter")

// ErrTransferTimeout means that no voter took over leadership in time. A stalled voter may still do so when it resumes.
var ErrNotTaken = errors.New("leadership was not transferred")

// transfer hands leadership to a voter. With a zero id it tries each other voter, the most up-to-date first.
func (c *Controller) transfer(ctx context.Context, id consensus.ID) (cluster.ControllerName, error) {
	st := c.backend.Status()
	if id == st.Self {
		return c.cfg.Name, nil
	}
	var heirs []consensus.MemberStatus
	for _, m := range st.Members {
		if m.Role == consensus.Voter && m.ID != st.Self && (id == 0 || id == m.ID) {
			heirs = append(heirs, m)
		}
	}
	if len(heirs) == 0 {
		return "", errAlone
	}
	slices.SortStableFunc(heirs, func(a, b consensus.MemberStatus) int { return cmp.Compare(a.Lag, b.Lag) })
	tctx, cancel := context.WithTimeout(ctx, c.cfg.ProposeTimeout)
	defer cancel()
	var refusals []string
	for _, m := range heirs {
		err := c.backend.TransferLeadership(tctx, m.ID)
		if err == nil {
			st = c.backend.Status()
			now, _ := memberByID(st, st.Leader)
			c.log.Info("leadership transferred", zap.String("leader", now.Name))
			return cluster.ControllerName(now.Name), nil
		}
		if !errors.Is(err, consensus.ErrNotReady) && !errors.Is(err, context.DeadlineExceeded) {
			return "", err
		}
		refusals = append(refusals, m.Name)
	}
	return "", fmt.Errorf("%w: %s did not answer in time; %s is still the leader: retry later, or choose another voter",
		ErrNotTaken, strings.Join(refusals, ", "), c.cfg.Name)
}

// ListControllers lists the consensus members and how many voters may fail.
func (c *Controller) ListControllers(
	ctx context.Context, _ *planev1.ListControllersRequest,
) (*planev1.ListControllersResponse, error) {
	if err := c.Confirm(ctx); err != nil {
		return nil, err
	}
	st := c.backend.Status()
	res := &planev1.ListControllersResponse{
		Revision: c.revision(), Term: st.Term, FailureTolerance: uint32(failureTolerance(st)),
	}
	for _, m := range st.Members {
		res.Controllers = append(res.Controllers, &planev1.ControllerState{
			Controller: wire.ControllerToProto(recordOf(m)), Leader: m.ID == st.Leader, LagEntries: m.Lag,
			Active: m.Active || m.ID == st.Self,
		})
	}
	return res, nil
}
