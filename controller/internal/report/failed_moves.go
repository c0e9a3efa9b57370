package report

import (
	"cmp"
	"fmt"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
)

// FailedMove describes the state of a partition whose destination could not start the service, and returns the
// command that resolves it.
func FailedMove(name string, a cluster.Assignment) (text string, next cmdline.Command) {
	f, retry := a.Failure, retryCommand(name)
	original := cmdline.MoveCancel.With(name).AcceptingLoss()
	switch {
	case !f.Stranded:
		return fmt.Sprintf("failed to start on %s and was returned to %s: %s; fix the cause and run %q",
			f.Destination, f.Source, f.Cause, retry), retry
	case a.Moving():
		return fmt.Sprintf("failed to start on %s and is down while it moves back to %s: %s; if that move is blocked, "+
			"%q returns to the original copy", f.Destination, f.Source, f.Cause, original), cmdline.None
	case f.Untruncated:
		back := moveCommand(name, f.Source)
		return fmt.Sprintf("is down after a failed start on %s that changed its files: %s; %q moves them back without "+
			"loss, and %q starts them again where they are", f.Destination, f.Cause, back, retry), back
	}
	return fmt.Sprintf(
		"is down after a failed start on %s that changed its files: %s; %q returns to the original copy "+
			"on %s, and %q starts the changed one, which may lack data",
		f.Destination, f.Cause, original, f.Source, retry), original
}

func (s status) checkFailedMoves() {
	for _, a := range s.Assignments {
		if s.Starting(a) && !a.Unconfirmed {
			f := s.progress("partition %s is down until its service has started on %s", s.Name(a.Partition), a.Owner)
			s.explain(f, brief{follows: when(nodeDown.on(a.Owner), partitionDown.at(a.Partition)), covered: true})
		}
		if !a.Failed() {
			continue
		}
		if !a.Moving() {
			s.out.MovesBlocked++
		}
		verdict, cause, name := stalled, causeMoveReturned, s.Name(a.Partition)
		if a.Failure.Stranded {
			verdict, cause = degraded, causeMoveStranded
		}
		text, next := FailedMove(name, a)
		s.explain(s.add(verdict, cause, next, "partition %s %s", name, text), failedMoveBrief(name, a))
	}
}

func failedMoveBrief(name string, a cluster.Assignment) brief {
	f := a.Failure
	b := brief{explains: when(startFailed.at(a.Partition))}
	if !f.Stranded {
		b.cause = fmt.Sprintf("%s failed to start on %s and was returned to %s: %s",
			name, f.Destination, f.Source, f.Cause)
		b.step = fmt.Sprintf("fix the cause on %s, and retry the move", f.Destination)
		return b
	}
	b.explains, b.harms = append(b.explains, partitionDown.at(a.Partition)), []partitionEffect{{a.Partition, down}}
	b.cause = fmt.Sprintf("a failed start on %s has changed its files: %s", f.Destination, f.Cause)
	switch {
	case a.Moving():
		b.step = fmt.Sprintf("wait while it moves back to %s", f.Source)
	case f.Untruncated:
		b.step = "move the files back, which loses nothing"
	default:
		b.step = fmt.Sprintf("choose between the changed copy and the original on %s", f.Source)
	}
	return b
}

// checkUnconfirmedServices explains why a store's partition can stay unconfirmed after a restore.
func (s status) checkUnconfirmedServices() {
	for _, a := range s.Assignments {
		if s.awaitsReports(a) && s.Topics[a.Partition.Topic].Store != "" {
			name := s.Name(a.Partition)
			b := brief{follows: when(awaitingClaims.of("")), covered: true}
			if s.NewestCopies[a.Partition] == "" {
				f := s.add(degraded, causeUnconfirmed, cmp.Or(startUnclaimedAgents(s.Cluster), ReplaceCommand(name)),
					"no node has reported a usable copy of %s: start the missing agents; if its topic was deleted or "+
						"released after the backup, delete the topic again", name)
				b.covered, b.also = false, "no node has reported a usable copy of "+name
				s.explain(f, b)
				return
			}
			// The service may still run on a node that has not reported, and adopt would start a second one.
			f := s.add(degraded, causeUnconfirmed, cmp.Or(startUnclaimedAgents(s.Cluster), s.adoptCommand(a.Partition)),
				"a node other than %s may have a newer copy of %s; no service is started or stopped until that is "+
					"resolved: start the missing agents; if their hosts are permanently gone, %q chooses a copy; if "+
					"the partition's topic was deleted or released after the backup, delete the topic again",
				a.Owner, name, s.adoptCommand(a.Partition))
			s.explain(f, b)
			return
		}
	}
}
