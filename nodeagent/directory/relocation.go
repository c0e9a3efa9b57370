package directory

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"

	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/drivers/contract"
	"github.com/naradctl/naradctl-plane/internal/health"
	"github.com/naradctl/naradctl-plane/internal/host/openfiles"
)

// An administrator may copy a database to another directory and run it there. No process then uses the partition's
// directory, but the database is not down, and that directory lacks its latest writes. The store neither starts nor
// moves such a copy, and leaves the other server alone until an operator chooses a directory.

// relocationWatch finds and reports relocated databases, and keeps record.RanIn. Look calls it periodically, and
// lifecycle before a start or a freeze.
type relocationWatch struct {
	*base
	units *unitGate
	// reports is separate from base.problems, in which the prober owns the same cause.
	reports health.Set
}

// findRelocation returns and reports the evidence that the active copy's database has left its directory. An error
// means that there is no evidence, but that the database is not known to be stopped either. It updates record.RanIn.
// The caller holds ps.opMu.
func (w *relocationWatch) findRelocation(ps *partitionState, r *record) (found contract.Relocation, err error) {
	var problem error
	defer func() { w.reports.Report(ps.p, health.ServiceDown, problem) }()
	find := w.opts.extras().FindRelocation
	if find == nil || r == nil || r.Files == nil || !r.resumable() {
		return found, nil
	}
	p := ps.partition(*r)
	if slices.ContainsFunc(ps.service.servers, func(server openfiles.Process) bool {
		return r.RanIn == "" && server.WorksIn(p.Directory) && server.Runs()
	}) {
		return contract.Relocation{Kind: contract.InPlace}, nil
	}
	if !r.Files.isOf(p.Directory) && slices.ContainsFunc(ps.service.servers, openfiles.Process.Runs) {
		return found, nil // the directory was taken from a running server; see integrity_rule.go
	}
	ctx, cancel := context.WithTimeout(w.life, probeTimeout)
	defer cancel()
	found, err = find(ctx, p, w.isManaged)
	if found = w.rememberRelocation(ps, *r, found); found.Dir == "" {
		return found, err
	}
	if found.Kind != contract.SavesElsewhere { // that server is still routed and probed
		problem = health.WithRemedy(errors.New(describeRelocation(found, p.Directory)),
			health.Remedy{Action: health.ChooseDirectory, Argument: validText(errors.New(found.Dir))})
	}
	return found, nil
}

// rememberRelocation keeps record.RanIn up to date, and returns found or the stronger evidence of that field.
func (w *relocationWatch) rememberRelocation(
	ps *partitionState, r record, found contract.Relocation,
) contract.Relocation {
	ranIn, own := r.RanIn, ps.files(r).data
	_, statErr := os.Stat(r.RanIn)
	switch {
	case found.Kind == contract.InPlace:
		ranIn = ""
	case !r.Files.isOf(own): // an operator has put another directory at the path, such as the relocated one
	case found.Kind == contract.RunsElsewhere, found.Kind == contract.SavesElsewhere:
		ranIn = found.Dir
	case r.RanIn != "" && found.Kind != contract.Reconfigured:
		// A missing directory is still evidence, because its disk may not be mounted.
		found = contract.Relocation{Dir: r.RanIn, Evidence: "it last ran on " + r.RanIn, Kind: contract.RunsElsewhere}
		if errors.Is(statErr, fs.ErrNotExist) {
			found.Evidence, found.Kind = found.Evidence+", which is missing now", contract.Unproven
		}
	}
	if ranIn != r.RanIn {
		ps.updateLater(func(r *record) { r.RanIn = ranIn })
		ps.flushOrWarn(w.log)
	}
	return found
}

// isManaged reports whether dir holds the active copy of a partition of this node.
func (w *relocationWatch) isManaged(dir string) bool {
	info, err := os.Stat(dir)
	return err == nil && slices.ContainsFunc(w.nodePartitions(), func(ps *partitionState) bool {
		r, _ := ps.active()
		if r == nil || r.Released {
			return false
		}
		own, err := os.Stat(ps.files(*r).current())
		return err == nil && os.SameFile(info, own)
	})
}

func describeRelocation(found contract.Relocation, own string) string {
	if found.Kind == contract.SavesElsewhere {
		return validText(errors.New(found.Evidence))
	}
	return validText(fmt.Errorf("%s, so the files in %s may be outdated", found.Evidence, own))
}

// relocationError returns the refusal to start or move the files in own, or nil if found is no evidence.
func relocationError(found contract.Relocation, name, own string) error {
	if found.Dir == "" {
		return nil
	}
	return blocked("%s is neither started nor moved: %s (see docs/runbooks/relocated-database.md)", name,
		describeRelocation(found, own))
}

// checkNotRelocated returns an error unless the database runs in the copy's directory, or is known to be stopped there.
// The caller holds ps.opMu.
func (w *relocationWatch) checkNotRelocated(ps *partitionState, r record) error {
	found, err := w.findRelocation(ps, &r)
	if err != nil {
		return fmt.Errorf("the service of %s is not known to be stopped: %w", r.Name, err)
	}
	return relocationError(found, r.Name, ps.files(r).data)
}

// watchRelocation refreshes the report of a relocation, and reports whether one has just ended. The caller holds
// ps.opMu.
func (w *relocationWatch) watchRelocation(ps *partitionState) (ended bool) {
	r, open := ps.active()
	if !open && ps.awaitingStart() == nil {
		r = nil
	}
	before := w.reportedRelocation(ps)
	_, _ = w.findRelocation(ps, r) // only a move needs certainty
	return before != nil && w.reportedRelocation(ps) == nil
}

// reportedRelocation returns the latest report of a relocation as an error, or nil. It needs no lock.
func (w *relocationWatch) reportedRelocation(ps *partitionState) error {
	for _, p := range w.reports.Problems() {
		if p.Partition == ps.p {
			return fmt.Errorf("%s (for the remedy, see %s)", p.Detail, cmdline.Status)
		}
	}
	return nil
}

// yieldUnit detaches a kept unit from a copy that an operator is replacing with the relocated database in dir. Closing
// the copy would otherwise stop that database, and leave its unit behind a closed gate. If the replacement is not
// committed, the next start of the copy restores the gate.
func (w *relocationWatch) yieldUnit(partition, dir string) error {
	return w.ifRelocatedTo(partition, dir, func(r record) error {
		return w.units.withUnit(r.Adopted, contract.Units.RemoveGate)
	})
}

// checkSandbox refuses a replacement with the relocated database in dir while the agent could not write there.
func (w *relocationWatch) checkSandbox(partition, dir string) error {
	return w.ifRelocatedTo(partition, dir, func(record) error {
		steps := allowFence(dir)
		if len(steps) == 0 {
			return nil
		}
		return blocked("%s: run the following on its host, and then repeat this command: %s", steps[0].Reason,
			steps[0].Command)
	})
}

// ifRelocatedTo calls do, under the partition's lock, if the partition's database seems to have been relocated to dir.
func (w *relocationWatch) ifRelocatedTo(partition, dir string, do func(record) error) (err error) {
	for _, ps := range w.allPartitions() {
		if r, _ := ps.active(); r == nil || r.Name != partition || !r.resumable() ||
			w.opts.extras().FindRelocation == nil {
			continue
		}
		ps.opMu.Lock()
		r, _ := ps.active()
		if found, _ := w.findRelocation(ps, r); found.Dir != "" && resolved(found.Dir) == dir {
			err = do(*r)
		}
		ps.opMu.Unlock()
	}
	return err
}
