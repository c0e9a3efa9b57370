package report

import (
	"fmt"
	"strings"
	"time"

	"github.com/dustin/go-humanize/english"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/controller/liveness"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// checkMembership counts the nodes and reports those that are dead or in maintenance.
func (s status) checkMembership() {
	for _, n := range s.Nodes {
		if n.Status == cluster.NodeDead {
			s.out.NodesDead++
			s.addDeadNode(n)
		} else {
			s.out.NodesAlive++
		}
		if n.Draining {
			s.out.NodesDraining++
		}
		if n.Maintenance {
			s.add(fine, "", "node %s is in maintenance%s", n.ID, because(n.MaintenanceReason))
		}
	}
}

func because(reason string) string {
	if reason == "" {
		return ""
	}
	return ": " + reason
}

// addDeadNode reports a dead node. One that owns nothing may have left after the backup that was restored.
func (s status) addDeadNode(n cluster.Node) {
	if has := s.Holdings[n.ID]; has.Owned > 0 {
		s.add(degraded, nextMembers+" forget "+string(n.ID)+" --dry-run", "node %s is dead and owns %s: start its agent again with its data directory; if that is gone for good, see what is lost",
			n.ID, partitions(has.Owned))
		if has.Services > 0 {
			what := s.Name(has.FirstService)
			next := ReplaceCommand(what)
			if has.Services > 1 {
				what += fmt.Sprintf(" and %d more", has.Services-1)
			}
			s.add(degraded, next, "of %s there is no copy but on dead node %s: if its host is gone for good, restore a backup on another one and put it in the place", what, n.ID)
		}
		return
	}
	forget := "naradctl-plane cluster members forget " + string(n.ID) + " --accept-loss"
	s.add(degraded, forget, "node %s is dead and owns nothing: start its agent again, or forget it if its host is gone for good", n.ID)
}

// ReplaceCommand returns the command that replaces a lost partition with a restored backup.
func ReplaceCommand(partition string) string {
	return "naradctl-plane store replace " + partition + " --node NODE --dir DIRECTORY"
}

// checkRestore reports partitions whose owner is unconfirmed after a restore.
func (s status) checkRestore() {
	waiting, first := 0, ""
	for _, a := range s.Assignments {
		if a.Unconfirmed {
			if waiting++; first == "" {
				first = s.Name(a.Partition)
			}
		}
	}
	if waiting == 0 {
		return
	}
	var silent []string
	for _, n := range s.Nodes {
		if n.Unclaimed {
			silent = append(silent, string(n.ID))
		}
	}
	next, unheard := nextMembers, strings.Join(silent, ", ")
	if len(silent) == 0 {
		next, unheard = "naradctl-plane cluster partition adopt "+first+" --from NODE", "none"
	}
	s.add(degraded, next, "%s, such as %s, wait for their confirmation since the restore from a backup; not heard of what they hold: %s",
		partitions(waiting), first, unheard)
}

// checkSalvage reports records that exist only in a quarantined copy.
func (s status) checkSalvage() {
	for _, n := range s.Nodes {
		k := s.Holdings[n.ID].Unsalvaged
		switch {
		case k == 0:
		case n.Status == cluster.NodeDead:
			s.add(degraded, nextMembers, "%s on dead node %s not salvaged: what was not promoted comes back when it is started once more", english.Plural(k, "copy is", "copies are"), n.ID)
		default:
			s.add(moving, nextMembers, "node %s salvages %s in quarantine", n.ID, english.Plural(k, "copy", "copies"))
		}
	}
}

// checkLiveNodes reports problems of nodes that have not been declared dead.
func (s status) checkLiveNodes() {
	for _, n := range s.Nodes {
		session, known := s.Live.Sessions[n.ID]
		if n.Status != cluster.NodeAlive || !known {
			continue
		}
		if silence := s.Live.Now.Sub(session.LastSeen); silence > s.Live.LeaseTTL {
			s.add(degraded, nextMembers, "node %s has been silent for %s", n.ID, silence.Round(time.Second))
		} else {
			s.checkReachability(n)
		}
		s.checkDiskUsage(n, session.Report)
		s.checkUnserved(n, session.Report)
		s.checkRollback(n, session.Report)
	}
}

// DialFailure explains why the leader cannot dial a node. It is empty unless several dials in a row have failed.
func DialFailure(leader cluster.ControllerName, n cluster.Node, contact liveness.Contact) string {
	if !contact.Lost() {
		return ""
	}
	return fmt.Sprintf("controller %s can't reach node %s at %s: %s", leader, n.ID, n.Address, contact.LastError)
}

// checkReachability reports a node that sends heartbeats but that the leader or other agents cannot reach.
func (s status) checkReachability(n cluster.Node) {
	owned := s.Holdings[n.ID].Owned
	if why := DialFailure(s.Self, n, s.Live.Contacts[liveness.Agent(n)]); why != "" {
		impact := "nothing moves to it"
		if owned > 0 {
			impact = fmt.Sprintf("the %s that it owns can't be used through other agents, and %s", partitions(owned), impact)
		}
		s.add(degraded, nextMembers, "%s; %s: correct its agent.advertise, its certificate or the network", why, impact)
		return
	}
	failures := s.Live.PeerFailures[n.Address]
	if len(failures) == 0 {
		return
	}
	impact := ""
	if s.Live.Isolated(n) {
		impact = "; nothing moves to it"
	}
	s.add(degraded, nextMembers, "%d of %d other agents do not reach node %s at %s, such as %s: %s; "+
		"the %s that it owns can't be used through them%s: look at the network between them",
		len(failures), s.Live.Reporting-1, n.ID, n.Address, failures[0].From, failures[0].Error, partitions(owned), impact)
}

func (s status) checkDiskUsage(n cluster.Node, r *planev1.HeartbeatRequest) {
	total, free := r.GetDiskTotalBytes(), min(r.GetDiskFreeBytes(), r.GetDiskTotalBytes())
	if total == 0 {
		return
	}
	if used := float64(total-free) / float64(total) * 100; used >= float64(s.Settings.HighDiskPercent) {
		s.add(degraded, nextAdd, "node %s's disk is %.0f %% full (high_disk_percent=%d): it receives nothing; add disks or nodes, or shorten a retention",
			n.ID, used, s.Settings.HighDiskPercent)
	}
}

// checkUnserved reports partitions that a live owner cannot serve.
func (s status) checkUnserved(n cluster.Node, r *planev1.HeartbeatRequest) {
	for _, p := range r.GetUnserved() {
		partition, remedy := wire.PartitionFromProto(p.GetPartition()), "mend that, and start its agent again"
		if s.Topics[partition.Topic].Store != "" {
			remedy = "it tries again by itself"
		}
		s.add(degraded, nextMembers, "partition %s is not served: its owner %s says %q; %s", s.Name(partition), n.ID, p.GetText(), remedy)
	}
	if r.GetOpeningCount() > 0 {
		s.add(degraded, "", "%s not served yet, such as %s: node %s opens them one after another, those first that clients ask for",
			english.Plural(int(r.GetOpeningCount()), "partition is", "partitions are"), s.Name(wire.PartitionFromProto(r.GetOpening())), n.ID)
	}
	if more := int(r.GetUnservedCount()) - len(r.GetUnserved()); more > 0 {
		s.add(degraded, nextMembers, "node %s can't serve %d more partitions", n.ID, more)
	}
}

// checkRollback reports a node that runs on an older copy of its disk.
func (s status) checkRollback(n cluster.Node, r *planev1.HeartbeatRequest) {
	if r.GetSetBack() == nil {
		return
	}
	s.add(degraded, "naradctl-plane cluster events --node "+string(n.ID),
		"node %s runs on an older copy of its data directory: %s; bring the newer disk back if there is one, else start its agent again to end this notice",
		n.ID, RollbackLoss(r.GetSetBack(), s.Name))
}

// RollbackLoss describes the records that are missing from a rolled-back disk.
func RollbackLoss(b *planev1.SetBack, name func(cluster.PartitionID) string) string {
	all := partitions(int(b.GetPartitions()))
	if b.GetRecords() == 0 {
		return fmt.Sprintf("what is missing of its %s is not known", all)
	}
	var parts []string
	for _, m := range b.GetMissing() {
		parts = append(parts, fmt.Sprintf("%s: %d", name(wire.PartitionFromProto(m.GetPartition())), m.GetOffset()))
	}
	return fmt.Sprintf("%s or more of %s missing (%s)", english.Plural(int(b.GetRecords()), "record", ""), all, strings.Join(parts, ", "))
}
