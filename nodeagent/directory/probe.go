package directory

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/health"
	"github.com/naradctl/naradctl-plane/internal/host/openfiles"
)

const (
	// probeTimeout bounds one probe. A service is reported once its probes have failed for this long.
	probeTimeout = 5 * time.Second
	// maxProbes bounds both concurrent probes and probes per second.
	maxProbes = 32
	// unsupportedRetry is when to ask again whether the driver has a probe. It may have been upgraded.
	unsupportedRetry = time.Minute
)

// Problems returns the partitions whose service fails its health probe, does not stop or does not restart. It
// implements health.Reporter.
func (s *Store) Problems() []health.Problem {
	return slices.DeleteFunc(s.problems.Problems(), func(p health.Problem) bool {
		probed := p.Cause == health.ServiceDown || slices.Contains(health.Warnings, p.Cause)
		return probed && s.slot(p.Partition).serving() == nil
	})
}

// Root returns the directory that contains this store's directory.
func (s *Store) Root() string { return filepath.Dir(s.opts.Dir) }

// serving returns the active copy's record if its service should answer now, and nil otherwise.
func (sl *slot) serving() *record {
	sl.view.Lock()
	defer sl.view.Unlock()
	c := sl.view.copies[activeSpot]
	if c == nil || !sl.view.open || sl.view.ended || sl.view.token != nil || c.Frozen || c.Released {
		return nil
	}
	return &c.record
}

// probeState is what probeServices remembers about one partition.
type probeState struct {
	frozenSince time.Time
	// While running is set, the fields below belong to the probe's goroutine.
	running      atomic.Bool
	notBefore    time.Time
	failingSince time.Time
	servers      []openfiles.Process
}

// probeServices probes every served partition until the store shuts down. It only reports: a hung service may be
// recovering or overloaded, so killing it is the operator's decision.
func (s *Store) probeServices() {
	prober, _ := s.opts.Driver.(driver.Prober)
	states := map[*slot]*probeState{}
	inFlight := make(chan struct{}, maxProbes)
	for backoff.Sleep(s.life, watchInterval) {
		for _, sl := range s.allSlots() {
			if states[sl] == nil {
				states[sl] = &probeState{}
			}
			state := states[sl]
			s.checkFreeze(sl, state)
			s.checkClose(sl)
			if prober == nil || state.running.Load() || time.Now().Before(state.notBefore) {
				continue
			}
			r := sl.serving()
			if r == nil {
				s.recordProbe(sl, state, time.Now(), nil)
				continue
			}
			if sl.structure.TryLock() { // if a hung command holds the lock, keep the last known processes
				state.servers = slices.Clone(sl.service.servers)
				sl.structure.Unlock()
			}
			state.running.Store(true)
			inFlight <- struct{}{}
			s.done.Go(func() {
				started := time.Now()
				s.recordProbe(sl, state, started, s.probe(prober, s.partition(sl, *r), state.servers))
				s.checkWarnings(sl, *r)
				state.running.Store(false)
				<-inFlight
			})
			if !backoff.Sleep(s.life, time.Second/maxProbes) {
				return
			}
		}
	}
}

func (s *Store) probe(prober driver.Prober, p driver.Partition, servers []openfiles.Process) error {
	ctx, cancel := context.WithTimeout(s.life, probeTimeout)
	defer cancel()
	switch err := prober.Probe(ctx, p); {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return hungError(servers)
	default:
		return fmt.Errorf("the health probe failed: %w", err)
	}
}

// databaseWatcher is an optional interface of a built-in driver whose probe also checks the archiving of a log, and
// subscriptions to other servers.
type databaseWatcher interface {
	ArchiveFailure(dir string) error
	SubscriptionFailure(dir string) error
}

func (s *Store) checkWarnings(sl *slot, r record) {
	if d, ok := s.opts.Driver.(databaseWatcher); ok {
		dir := s.partition(sl, r).Directory
		s.problems.Report(sl.p, health.ArchiveFailing, d.ArchiveFailure(dir))
		s.problems.Report(sl.p, health.SubscriptionStopped, d.SubscriptionFailure(dir))
	}
}

// hungError reports a probe without an answer, and how to end the service if its processes are known.
func hungError(servers []openfiles.Process) error {
	err := fmt.Errorf("the health probe got no answer within %s", probeTimeout)
	var names, pids []string
	for _, p := range servers {
		if p.PID != os.Getpid() && p.Runs() {
			names = append(names, p.Name)
			pids = append(pids, strconv.Itoa(p.PID))
		}
	}
	if len(pids) == 0 {
		return err
	}
	kill := health.Remedy{Action: health.Kill, Argument: strings.Join(pids, " ")}
	return health.WithRemedy(fmt.Errorf(
		`%w (if %s stays hung, run "kill -KILL %s" on its host, which loses data that is only in memory)`,
		err, strings.Join(slices.Compact(names), ", "), kill.Argument), kill)
}

func (s *Store) recordProbe(sl *slot, state *probeState, started time.Time, err error) {
	if errors.Is(err, errors.ErrUnsupported) {
		state.notBefore = started.Add(unsupportedRetry)
		err = nil
	}
	if err == nil {
		state.failingSince = time.Time{}
		s.problems.Report(sl.p, health.ServiceDown, nil)
		return
	}
	state.failingSince = cmp.Or(state.failingSince, started)
	if time.Since(state.failingSince) >= probeTimeout {
		s.problems.Report(sl.p, health.ServiceDown, err)
	}
}
