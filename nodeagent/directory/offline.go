package directory

import (
	"errors"
	"fmt"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/extension"
	"github.com/naradctl/naradctl-plane/internal/health"
)

var _ extension.OfflineStore = (*Store)(nil)

// resumable reports whether the record shows a copy that was being served. Invariant I1: a flip needs a freeze, which
// is recorded first, so no move has given such a copy another owner.
func (r record) resumable() bool {
	return r.Files != nil && r.Pending == nil && r.Stranded == nil && r.YieldedTo == "" &&
		!r.Unopened && !r.Frozen && !r.Released
}

// fenced reports whether the active copy's files are away from their path. Only that shows an earlier Close.
func (sl *slot) fenced(r record) bool { return exists(sl.files(r).away) }

// Resume implements extension.OfflineStore. Like Open, it refuses a copy whose files are lost.
func (s *Store) Resume(p cluster.PartitionID) error { return s.open(p, byOffline) }

// Yield implements extension.OfflineStore.
func (s *Store) Yield(p cluster.PartitionID, owner cluster.NodeID) error {
	sl := s.locked(p)
	defer sl.structure.Unlock()
	r, open := sl.active()
	if r == nil || r.Frozen || r.Released || r.Pending != nil || !open && r.YieldedTo != "" && sl.fenced(*r) {
		return nil
	}
	if r.YieldedTo == "" {
		s.log.Error("stopping the service and keeping its files, because another node has become its owner",
			zap.String("partition", r.Name), zap.String("owner", string(owner)))
		sl.updateLater(func(r *record) { r.YieldedTo = owner })
		if err := sl.flush(); err != nil { // a failing disk must not keep the service running
			s.log.Warn("cannot record the newer owner", zap.String("partition", r.Name), zap.Error(err))
		}
	}
	return s.closeLocked(sl)
}

// LocalServices implements extension.DirectoryStore.
func (s *Store) LocalServices() (out []extension.LocalService) {
	problems := map[cluster.PartitionID]health.Problem{}
	for _, p := range s.Problems() {
		if p.Cause == health.Damaged || p.Cause == health.ServiceDown && problems[p.Partition].Cause == "" {
			problems[p.Partition] = p
		}
	}
	for _, sl := range s.allSlots() {
		if r, _ := sl.active(); r != nil && r.Pending == nil {
			out = append(out, s.describeLocal(sl, *r, problems[sl.p]))
		}
	}
	return out
}

// describeLocal looks for the service's processes itself, because they may run although the copy is not open.
func (s *Store) describeLocal(sl *slot, r record, problem health.Problem) extension.LocalService {
	out := extension.LocalService{Partition: sl.p, Name: r.Name, State: extension.ServiceDown}
	out.Directory, out.Problem = sl.files(r).current(), problem.Detail
	out.Version, out.Log = s.opts.hooks().Details(sl.partition(r))
	runs := sl.serving() != nil
	if s.opts.Starts {
		found, err := s.finder.findListeners(out.Directory)
		if runs = !errors.Is(err, errNotServed); found != nil {
			out.Listeners = found.addresses
		}
	}
	switch {
	case r.Released:
		if out.State = extension.ServiceReleased; !runs {
			out.Problem = "it is not running, and the agent no longer starts it"
		}
	case r.YieldedTo != "":
		out.State = extension.ServiceReplaced
		out.Problem = fmt.Sprintf("node %s has become its owner; this copy is kept", r.YieldedTo)
	case r.Stranded != nil:
		out.State, out.Problem = extension.ServiceStranded, "it failed to start after a move: "+r.Stranded.Cause
	case r.Frozen:
		out.State = extension.ServiceFrozen
		out.Problem = "a move has stopped it, and only the controllers know whether another host has taken over"
	case problem.Cause == health.Damaged:
		out.State = extension.ServiceDamaged
	case runs:
		out.State = extension.ServiceRunning
	}
	return out
}

// checkReleased reports a health problem for a released copy, until the release of its topic removes the record.
func (pr *prober) checkReleased(sl *slot) {
	var err error
	if r, _ := sl.active(); r != nil && r.Released {
		err = released(*r)
	}
	pr.problems.Report(sl.p, health.Released, err)
}
