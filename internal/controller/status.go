package controller

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize/english"

	"github.com/naradctl/naradctl-plane/consensus"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// What a finding says of the cluster, worst last.
const (
	fine       = planev1.ClusterVerdict_CLUSTER_VERDICT_OK
	moving     = planev1.ClusterVerdict_CLUSTER_VERDICT_MOVING   // moves run, nothing is wrong
	stalled    = planev1.ClusterVerdict_CLUSTER_VERDICT_STALLED  // something should move and can't
	degraded   = planev1.ClusterVerdict_CLUSTER_VERDICT_DEGRADED // something is dead, away or nearly full
	leaderless = planev1.ClusterVerdict_CLUSTER_VERDICT_NO_LEADER
)

var verdicts = []planev1.ClusterVerdict{fine, moving, stalled, degraded, leaderless}

// The commands that findings point to.
const (
	nextControllers = "naradctl-plane cluster controllers list"
	nextAgent       = "naradctl-plane agent --help"
	nextMembers     = "naradctl-plane cluster members"
	nextMoves       = "naradctl-plane cluster moves -o wide"
	nextResume      = "naradctl-plane cluster rebalance resume"
	nextAdd         = "naradctl-plane cluster plan --add 1"
	nextSave        = "naradctl-plane cluster snapshot save"
)

// GetClusterStatus judges the cluster. It never fails: without a leader it says so, from the local state.
func (c *Controller) GetClusterStatus(ctx context.Context, _ *planev1.GetClusterStatusRequest) (*planev1.GetClusterStatusResponse, error) {
	j := judge{}
	c.judgePeers(ctx, &j)
	err := c.Confirm(ctx)
	w, st, now := c.readMoving(), c.backend.Status(), c.now()
	s := &planev1.GetClusterStatusResponse{
		Revision: uint64(w.revision), ClusterId: string(c.cfg.ClusterID), Term: st.Term, Topics: uint32(len(w.topics)), Partitions: uint32(w.partitions),
	}
	active := 0
	for _, m := range st.Members {
		if m.Role == consensus.Learner {
			s.Learners++
			continue
		}
		s.Voters++
		if m.Outdated && err == nil {
			j.add(degraded, "naradctl-plane cluster controllers remove "+m.Name,
				"controller %s was started on an older copy of its data directory, and has ended: remove it, empty that directory, and start it with --join", m.Name)
			continue
		}
		if m.Active || m.ID == st.Self {
			active++
		} else if err == nil {
			j.add(degraded, nextControllers, "controller %s %s", m.Name, c.missing(m, now))
		}
	}
	if err == nil {
		for _, text := range st.Trouble {
			j.add(degraded, "", "%s", text)
		}
		if st.Keeper == "" {
			judgeQuorum(&j, int(s.Voters), active)
		}
	}
	for _, n := range w.nodes {
		if n.Status == cluster.NodeDead {
			s.NodesDead++
			judgeDead(&j, w, n)
		} else {
			s.NodesAlive++
		}
		if n.Draining {
			s.NodesDraining++
		}
		if n.Maintenance {
			j.add(fine, "", "node %s is in maintenance%s", n.ID, because(n.MaintenanceReason))
		}
	}
	judgeRestore(&j, w)
	if ahead := c.ahead.Load(); ahead != nil {
		j.add(degraded, nextSave, "%s", ahead)
	}
	for _, a := range w.assignments {
		if a.Moving() {
			s.MovesInFlight++
		}
	}
	if err != nil {
		next, what := nextControllers, "start controllers until most of them run"
		if st.Keeper != "" {
			next, what = "", "they need "+st.Keeper
		}
		j.add(leaderless, next, "the controllers have no leader: %s%s", what, Unheard(st))
		j.conclude(s)
		return s, nil
	}
	s.Leader = string(c.cfg.Name)
	if len(w.nodes) == 0 {
		j.add(degraded, nextAgent, "no agent has registered: there is nowhere to put a topic")
	}
	judgeSalvage(&j, w)
	c.judgeBeside(&j, w)
	c.judgeSoft(s, &j, w, now)
	if s.MovesInFlight > 0 {
		j.add(moving, "", "moves in flight: %d", s.MovesInFlight)
	}
	j.conclude(s)
	return s, nil
}

// judgeDead says what to do about a dead node. One that owns nothing may have left: a backup brings back what had left since.
func judgeDead(j *judge, w world, n cluster.Node) {
	if has := w.holds[n.ID]; has.owned > 0 {
		j.add(degraded, nextMembers+" forget "+string(n.ID)+" --dry-run", "node %s is dead and owns %s: start its agent again with its data directory; if that is gone for good, see what is lost",
			n.ID, partitions(has.owned))
		if has.services > 0 {
			what := w.name(has.service)
			next := replaceCommand(what)
			if has.services > 1 {
				what += fmt.Sprintf(" and %d more", has.services-1)
			}
			j.add(degraded, next, "of %s there is no copy but on dead node %s: if its host is gone for good, restore a backup on another one and put it in the place", what, n.ID)
		}
		return
	}
	forget := "naradctl-plane cluster members forget " + string(n.ID) + " --accept-loss"
	j.add(degraded, forget, "node %s is dead and owns nothing: start its agent again, or forget it if its host is gone for good", n.ID)
}

// Unheard is a clause that lists the voters which this controller does not hear while there is no leader; empty when it hears all. Where
// they do not vote it says what is wrong with what keeps the log.
func Unheard(st consensus.Status) string {
	if st.Keeper != "" {
		return strings.Join(append([]string{""}, st.Trouble...), "; ")
	}
	var out []string
	for _, m := range st.Members {
		if m.Role == consensus.Voter && !m.Active && m.ID != st.Self {
			out = append(out, fmt.Sprintf("%s (%s)", m.Name, m.Address))
		}
	}
	if len(out) == 0 {
		return ""
	}
	return "; not heard of: " + strings.Join(out, ", ")
}

func partitions(n int) string { return english.Plural(n, "partition", "") }

func because(reason string) string {
	if reason == "" {
		return ""
	}
	return ": " + reason
}

// judgeRestore says which partitions nobody serves since a restore, and who has not said what it holds.
func judgeRestore(j *judge, w world) {
	waiting, first := 0, ""
	for _, a := range w.assignments {
		if a.Unconfirmed {
			if waiting++; first == "" {
				first = w.name(a.Partition)
			}
		}
	}
	if waiting == 0 {
		return
	}
	var silent []string
	for _, n := range w.nodes {
		if n.Unclaimed {
			silent = append(silent, string(n.ID))
		}
	}
	next, unheard := nextMembers, strings.Join(silent, ", ")
	if len(silent) == 0 {
		next, unheard = "naradctl-plane cluster partition adopt "+first+" --from NODE", "none"
	}
	j.add(degraded, next, "%s, such as %s, wait for their confirmation since the restore from a backup; not heard of what they hold: %s",
		partitions(waiting), first, unheard)
}

// judgeQuorum looks at how many voters may still fail. A single one is a choice; two of which none may fail
// is a mistake.
func judgeQuorum(j *judge, voters, active int) {
	majority := voters/2 + 1
	if voters > 1 && active <= majority {
		j.add(degraded, nextControllers, "quorum at risk: of %d voters %d are active and %d are needed; losing one more stops all changes", voters, active, majority)
	}
}

// judgeSalvage looks at records that only an old copy has.
func judgeSalvage(j *judge, w world) {
	for _, n := range w.nodes {
		k := w.holds[n.ID].unsalvaged
		switch {
		case k == 0:
		case n.Status == cluster.NodeDead:
			j.add(degraded, nextMembers, "%s on dead node %s not salvaged: what was not promoted comes back when it is started once more", english.Plural(k, "copy is", "copies are"), n.ID)
		default:
			j.add(moving, nextMembers, "node %s salvages %s in quarantine", n.ID, english.Plural(k, "copy", "copies"))
		}
	}
}

// judgeSoft adds what only the leader knows.
func (c *Controller) judgeSoft(s *planev1.GetClusterStatusResponse, j *judge, w world, now time.Time) {
	c.soft.Lock()
	defer c.soft.Unlock()
	for _, b := range c.soft.sizes {
		s.Bytes += uint64(b)
	}
	s.MovesWaiting = uint32(c.soft.waiting)
	for _, n := range w.nodes {
		e := c.soft.sessions[n.ID]
		if n.Status != cluster.NodeAlive || e == nil {
			continue
		}
		if silence := now.Sub(e.last); silence > c.cfg.LeaseTTL {
			j.add(degraded, nextMembers, "node %s has been silent for %s", n.ID, silence.Round(time.Second))
		} else {
			c.judgeContact(j, w, n)
			c.judgeComplaints(j, w, n)
		}
		c.judgeDisk(j, n, e, w.settings)
		judgeUnserved(j, w, n, e.report)
		judgeSetBack(j, w, n, e.report)
	}
	c.judgeCertificates(j, w, now)
	c.soft.judgeFollowing(j, w)
	stuck := c.stuckMoves(w, func(cluster.Assignment) bool { return true })
	s.MovesBlocked = uint32(len(c.soft.blocked) + len(stuck))
	for _, text := range w.shorten(append(w.plannerBlockers(c.soft.blocked), stuck...)) {
		j.add(stalled, nextMoves, "%s", text)
	}
	if w.settings.RebalancePaused && c.soft.waiting > 0 {
		j.add(stalled, nextResume, "rebalancing is paused: %s", english.Plural(c.soft.waiting, "move waits", "moves wait"))
	} else if c.soft.waiting > 0 {
		j.add(moving, "", "%s for a slot", english.Plural(c.soft.waiting, "move waits", "moves wait"))
	}
	c.soft.judgeHold(j, w)
	for _, n := range w.nodes {
		if !n.Draining {
			continue
		}
		j.add(moving, "", "node %s is draining", n.ID)
		waits := slices.DeleteFunc(c.blockersOf(w, n), func(b cluster.Blocker) bool { return !b.Act })
		for _, text := range w.shorten(waits) {
			j.add(stalled, nextMembers+" "+string(n.ID), "node %s can't leave: %s", n.ID, text)
		}
	}
	if l := c.soft.workload(w, nil); l.inFlight+l.waiting > 0 {
		s.Estimate = c.soft.estimate(l, w, now)
	}
}

// judgeUnserved names what an alive owner can't serve.
func judgeUnserved(j *judge, w world, n cluster.Node, r *planev1.HeartbeatRequest) {
	for _, p := range r.GetUnserved() {
		partition, remedy := wire.PartitionFromProto(p.GetPartition()), "mend that, and start its agent again"
		if w.topics[partition.Topic].Store != "" {
			remedy = "it tries again by itself"
		}
		j.add(degraded, nextMembers, "partition %s is not served: its owner %s says %q; %s", w.name(partition), n.ID, p.GetText(), remedy)
	}
	if r.GetOpeningCount() > 0 {
		j.add(degraded, "", "%s not served yet, such as %s: node %s opens them one after another, those first that clients ask for",
			english.Plural(int(r.GetOpeningCount()), "partition is", "partitions are"), w.name(wire.PartitionFromProto(r.GetOpening())), n.ID)
	}
	if more := int(r.GetUnservedCount()) - len(r.GetUnserved()); more > 0 {
		j.add(degraded, nextMembers, "node %s can't serve %d more partitions", n.ID, more)
	}
}

func (c *Controller) judgeDisk(j *judge, n cluster.Node, e *session, set cluster.Settings) {
	total, free := e.report.GetDiskTotalBytes(), min(e.report.GetDiskFreeBytes(), e.report.GetDiskTotalBytes())
	if total == 0 {
		return
	}
	if used := float64(total-free) / float64(total) * 100; used >= float64(set.HighDiskPercent) {
		j.add(degraded, nextAdd, "node %s's disk is %.0f %% full (high_disk_percent=%d): it receives nothing; add disks or nodes, or shorten a retention",
			n.ID, used, set.HighDiskPercent)
	}
}

// judge collects findings.
type judge []*planev1.StatusFinding

func (j *judge) add(v planev1.ClusterVerdict, next, format string, args ...any) {
	*j = append(*j, &planev1.StatusFinding{Verdict: v, Text: fmt.Sprintf(format, args...), NextCommand: next})
}

// conclude lists the findings, the worst first, which gives the verdict. The first command among the worst is the one to run next.
func (j judge) conclude(s *planev1.GetClusterStatusResponse) {
	slices.SortStableFunc(j, func(a, b *planev1.StatusFinding) int {
		return slices.Index(verdicts, b.GetVerdict()) - slices.Index(verdicts, a.GetVerdict())
	})
	s.Verdict, s.Findings = fine, j
	if len(j) > 0 {
		s.Verdict = j[0].GetVerdict()
	}
	for _, f := range j {
		s.Reasons = append(s.Reasons, f.GetText())
		if f.GetVerdict() == s.Verdict {
			s.NextCommand = cmp.Or(s.NextCommand, f.GetNextCommand())
		}
	}
}
