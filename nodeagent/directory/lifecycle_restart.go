package directory

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/health"
	"github.com/naradctl/naradctl-plane/internal/host/openfiles"
)

// restartResult is the result of an operator's request to restart a service.
type restartResult struct {
	request string
	took    time.Duration
	wasDown bool
	err     error
}

// Restart implements extension.DirectoryStore. The caller has confirmed that this node owns the partition. A service
// that does not start again is retried like one that has exited.
func (s *Store) Restart(p cluster.PartitionID, request string) (took time.Duration, wasDown bool, err error) {
	return s.lifecycle.restartOnce(p, request)
}

func (lc *lifecycle) restartOnce(p cluster.PartitionID, request string) (took time.Duration, wasDown bool, err error) {
	ps := lc.partitions.find(p)
	if ps == nil {
		return 0, false, notOpen(p)
	}
	ps.opMu.Lock()
	if request == "" || request != ps.lifecycle.restarted.request {
		begun, wasDown := time.Now(), lc.stopped(ps) != nil
		err := lc.restart(ps)
		ps.lifecycle.restarted = restartResult{request, time.Since(begun), wasDown, err}
	}
	result, ended := ps.lifecycle.restarted, ps.view.state == stateExited
	ps.opMu.Unlock()
	if ended || result.wasDown {
		lc.opts.Ended(p, true) // the agent retries the start, or drops its report of the failed one
	}
	return result.took, result.wasDown, result.err
}

func (lc *lifecycle) restart(ps *partitionState) error {
	r, v, err := lc.decideStart(ps, byOperator, false)
	if err := cmp.Or(lc.integrity.mayTouch(ps), err); err != nil {
		return err
	}
	lc.log.Info("restarting the service at an operator's request", zap.String("partition", r.Name))
	if units := lc.opts.units(r.Adopted); units != nil {
		if err := units.OweStart(r.Adopted); err != nil {
			return err
		}
	}
	var stopErr error
	if ps.serving() != nil || ps.view.state == stateExited && lc.stopped(ps) == nil {
		ps.transition(onExit, nil)
		stopErr = lc.stopService(ps.partition(*r))
	}
	// This also ends the pause of a server that has failed to stop.
	ps.service.exits, ps.service.due = 0, time.Time{}
	if err := lc.serve(ps, *r, v); err != nil {
		return blocked("the service of %s is now down, because it does not start: %s; the agent keeps trying, "+
			"except during maintenance", r.Name, validText(errors.Join(stopErr, err)))
	}
	ps.finish(&ps.view.thaw, nil)
	lc.problems.Report(ps.p, health.RestartNeeded, nil)
	ps.transition(onOpened, nil)
	if stopErr != nil {
		return blocked("the service of %s did not stop cleanly, and still runs or was started again: %s", r.Name,
			validText(stopErr))
	}
	return nil
}

// stopService has the driver stop a service, and verifies that one of its processes has exited. Others, such as an
// exporter that names the directory, may remain.
func (lc *lifecycle) stopService(p driver.Partition) error {
	servers, _ := lc.finder.find(p.Directory, ownServer) // if they cannot be seen, the driver is trusted
	ctx, cancel := lc.driverContext()
	defer cancel()
	if err := lc.opts.Driver.Close(ctx, p); err != nil {
		return err
	}
	exited := func(p openfiles.Process) bool { return !p.Runs() }
	for end := time.Now().Add(lc.opts.EndTime); len(servers) > 0 && !slices.ContainsFunc(servers, exited); {
		if time.Now().After(end) || !backoff.Sleep(ctx, endPoll) {
			return fmt.Errorf("the store's stop command did not end %s", servers[0])
		}
	}
	return nil
}

// replacedProgram returns an error if a process of a service runs a program that an upgrade has since replaced.
func replacedProgram(servers []openfiles.Process) error {
	for _, p := range servers {
		if path := p.ReplacedProgram(); path != "" {
			return fmt.Errorf("%s was replaced after %s started", path, p)
		}
	}
	return nil
}
