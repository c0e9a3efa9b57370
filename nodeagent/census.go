package nodeagent

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/copies"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/transfer"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// namedPerKind is the limit of CopyReport.named.
const namedPerKind = 10

// judgedCopy is a copy or an ingress queue with its verdict.
type judgedCopy struct {
	copies.Facts
	copies.Verdict
}

// census judges copies, and the queues of missing topics, by the cached view. It omits what is in use.
func (a *Agent) census(stored []store.Copy) (out []judgedCopy) {
	for _, c := range slices.Concat(stored, a.orphans().queues) {
		f := a.factsOf(c)
		if v := copies.Judge(f); v.Kind != copies.InUse {
			out = append(out, judgedCopy{f, v})
		}
	}
	return out
}

// factsOf describes a copy by the cached view.
func (a *Agent) factsOf(c store.Copy) copies.Facts {
	s := a.situation(c.Partition)
	s.OpenEpoch = a.rec.epoch(c.Partition)
	f := s.facts(c)
	found, asked := a.orphans().lookups[c.Partition.Topic]
	if asked && !found.exists && (f.Topic != copies.Exists || f.Queue) {
		f = found.describe(f)
	}
	if a.mover.MayBeLast(c) {
		current := s.Assignment != nil && s.Assignment.Target == s.Self
		f.Arrival = copies.Arrival{Move: cluster.MoveID(c.Identity), Current: current, Complete: true}
	}
	if m, outcome := a.departureOf(c); m.MoveID != 0 {
		f.Departure = a.reclaimer.Departure(m, outcome)
		f.Departure.Current = s.Assignment != nil && s.Assignment.MoveID == m.MoveID
	}
	f.Departure.Held = a.holds.settled(c)
	return f
}

// isReleased reports whether c is an old copy of a released topic.
func (a *Agent) isReleased(c store.Copy) bool {
	return c.Place == store.Quarantined && copies.Judge(a.factsOf(c)).Kind == copies.Released
}

// facts returns what a situation shows about one of its copies.
func (s Situation) facts(c store.Copy) copies.Facts {
	stale := s.Assignment != nil && s.Assignment.Epoch < s.OpenEpoch
	f := copies.Facts{
		Self: s.Self, Copy: c, Queue: c.Identity == queueIdentity && c.Place == 0, Service: s.Service,
		Busy: s.Busy || stale, Assignment: s.Assignment,
	}
	switch {
	case s.Unknown || !s.Synced:
	case s.Topic:
		f.Topic = copies.Exists
	default:
		f.Topic = copies.Unlisted
	}
	return f
}

// departureOf returns the marker that decides about a copy: the latest one whose move ended without being cancelled, or
// else the latest. The marker is zero if there is none, and the outcome nil if the view has none.
func (a *Agent) departureOf(c store.Copy) (latest transfer.Marker, outcome *cluster.Outcome) {
	for _, m := range slices.Backward(a.source.MarkersOf(c.Partition)) {
		if m.Identity != c.Identity || c.Place == store.Staged {
			continue
		}
		a.mu.Lock()
		o, ended := a.mu.view.Outcomes[c.Partition][m.MoveID]
		a.mu.Unlock()
		switch {
		case ended && o.Kind != cluster.OutcomeCancelled:
			return m, &o
		case latest.MoveID != 0:
		case ended:
			latest, outcome = m, &o
		default:
			latest = m
		}
	}
	return latest, outcome
}

// listCopies describes the copies that this node does not serve.
func (a *Agent) listCopies() (out []*planev1.SetAsideCopy, err error) {
	stored, err := a.store.Copies()
	for _, c := range a.census(stored) {
		if c.Reason != "" {
			out = append(out, a.describe(c))
		}
	}
	return out, err
}

// reportCopies summarizes a census for heartbeats. It also counts the copies that keep this node from leaving.
func (a *Agent) reportCopies(census []judgedCopy) (report *planev1.CopyReport, blocking int) {
	report = &planev1.CopyReport{Counts: map[string]uint32{}}
	for _, c := range census {
		if c.BlocksDrain {
			blocking++
		}
		report.Counts[string(c.Kind)]++
		named := c.Kind.NeedsAttention() || c.Kind == copies.Released || c.Kind == copies.Abandoned ||
			c.Copy.Rescued != ""
		if named && report.Counts[string(c.Kind)] <= namedPerKind {
			report.Named = append(report.Named, a.describe(c))
		}
	}
	return report, blocking
}

// describe converts a copy for the API. It may block on a disk.
func (a *Agent) describe(j judgedCopy) *planev1.SetAsideCopy {
	c := j.Copy
	listed := cluster.SetAside{
		Partition: c.Partition, Node: a.cfg.NodeID, Identity: uint64(c.Identity), Bytes: c.Bytes,
		Reason: j.Reason, Kept: j.Kept, Directory: "the ingress queue",
	}
	if !j.Queue {
		listed.Directory = a.store.Where(c)
	}
	if c.Place == store.Quarantined { // other copies were not renamed, so their ctime is that of a write
		listed.Since = renamedAt(listed.Directory)
	}
	if left, _ := a.holds.Hold(c); left >= time.Second && !j.Kept && j.Departure.Held {
		listed.Reason += fmt.Sprintf("; adopted data is kept for another %s", left/time.Second*time.Second)
	}
	listed.Reason, listed.Directory = oneLine(listed.Reason), strings.ToValidUTF8(listed.Directory, "?")
	a.mu.Lock()
	remembered := a.rememberedTopicLocked(c.Partition.Topic)
	a.mu.Unlock()
	adopted, _, _ := strings.Cut(c.AdoptedAs, "/")
	name := cmp.Or(remembered.Name, j.Absence.Name, adopted, strconv.FormatUint(uint64(c.Partition.Topic), 10))
	out := wire.SetAsideToProto(listed, name)
	out.Kind, out.Rescued, out.Active = string(j.Kind), c.Rescued != "", c.Place == store.Active
	out.OwnerInDoubt = j.Departure.Stalled != "" && j.Kind == copies.Superseded
	return out
}
