package directory

import (
	"context"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/host/openfiles"
)

// A service may end by itself: it crashes, or somebody stops it. Its partition is open all the same, and nobody but the
// agent may start it. So the store looks, and has Open called again. It looks at what is open and not frozen alone, and
// opens nothing itself.

const (
	watchInterval = 2 * time.Second
	// measureEvery is after how many of them the copies' sizes are measured again.
	measureEvery = 15
	// silence is for how long a driver may not answer before its partitions count as not served.
	silence = 10 * time.Second
	// searchTime bounds what one look spends on finding processes. Those that are known cost next to nothing.
	searchTime = 200 * time.Millisecond
	// searchAgain is when to search again for processes that can't be seen.
	searchAgain = time.Minute
	// pauseMin and pauseMax are how long a service stays down that ends again and again. The first time it is started
	// at once, and so is one that has run for as long as steady.
	pauseMin = 5 * time.Second
	pauseMax = 5 * time.Minute
	steady   = 10 * time.Minute
)

// service is what is known of the service of an open partition.
type service struct {
	// driver is the driver's start by which it was opened; empty if drivers come and go while partitions stay open.
	driver string
	opened time.Time
	// servers are the processes that served it when somebody looked last, and search is when to look for others at the
	// earliest.
	servers []openfiles.Process
	search  time.Time
	// endings counts how often it has ended by itself soon after it was opened. It is not started before due.
	endings int
	due     time.Time
}

func (s *Store) watch() {
	s.done.Go(s.probeServices)
	for n := 1; ; n++ {
		if n%measureEvery == 0 {
			s.measure()
		}
		s.Look()
		if !backoff.Sleep(s.life, watchInterval) {
			return
		}
	}
}

// Look sees whether the driver answers, and whether what is open is served. It is not for several goroutines at once.
func (s *Store) Look() {
	d, err := s.describe()
	back := err == nil && s.answered(d)
	until := time.Now().Add(searchTime)
	for _, sl := range s.allSlots() {
		// One that is being opened, frozen or closed is looked at next time.
		if !sl.structure.TryLock() {
			continue
		}
		s.expireReplication(sl)
		if !sl.replication.outbound.Load() && time.Since(sl.listing.taken) > hold {
			sl.listing = listing{} // its move was cancelled
		}
		known := sl.view.ended
		ended := s.hasEnded(sl, until)
		sl.structure.Unlock()
		if ended || known && back {
			s.opts.Ended(sl.p, known)
		}
	}
}

// describe asks the driver and keeps what Fits says.
func (s *Store) describe() (driver.Description, error) {
	ctx, cancel := context.WithTimeout(s.life, watchInterval)
	defer cancel()
	d, err := s.opts.Driver.Describe(ctx)
	fits := strings.Join(append([]string{d.Version}, d.Needs...), ", ")
	if err != nil {
		fits = ""
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if err != nil && s.mu.fits != "" && s.life.Err() == nil {
		s.log.Warn("store driver does not answer", zap.String("dir", s.opts.Dir), zap.Error(err))
	}
	s.mu.fits = fits
	return d, err
}

// answered says whether the driver was started again since it was heard last.
func (s *Store) answered(d driver.Description) (again bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if again = s.mu.started != "" && s.mu.started != d.Started; again {
		s.log.Warn("store driver restarted, reopening its partitions", zap.String("dir", s.opts.Dir))
	}
	s.mu.started, s.mu.heard = d.Started, time.Now()
	return again
}

// driverNow returns the driver's last start, and for how long it has not answered.
func (s *Store) driverNow() (started string, silent time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.started, time.Since(s.mu.heard)
}

// hasEnded says whether the service of an open partition was found to have ended by this look. The slot's structure is
// held.
func (s *Store) hasEnded(sl *slot, until time.Time) bool {
	r, open := sl.active()
	if r == nil || !open || r.Frozen || r.Released || sl.view.ended {
		return false
	}
	if s.opts.Starts && !s.unserved(sl, *r, until) {
		return false
	}
	if started, silent := s.driverNow(); !s.opts.Starts {
		if sl.service.driver == "" {
			sl.service.driver = started // it was opened before the driver was asked what it is
		}
		if started == "" || started == sl.service.driver && silent < silence {
			return false
		}
	}
	sl.setEnded(true)
	return true
}

func (sl *slot) setEnded(ended bool) {
	sl.view.Lock()
	defer sl.view.Unlock()
	sl.view.ended = ended
}

// unserved says whether no process serves a partition any more.
func (s *Store) unserved(sl *slot, r record, until time.Time) bool {
	for _, p := range sl.service.servers {
		if p.Runs() {
			return false
		}
	}
	now := time.Now()
	if now.Before(sl.service.search) || now.After(until) {
		return false
	}
	dir := s.files(sl, r).data
	found, err := openfiles.Servers(dir)
	if err != nil || len(found) > 0 {
		if err != nil && sl.service.search.IsZero() {
			s.log.Warn("cannot see the service's processes, so an exit will go unnoticed",
				zap.String("partition", r.Name), zap.Error(err))
		}
		if sl.service.servers = found; err != nil || found[0].PID == 0 {
			sl.service.search = now.Add(searchAgain)
		}
		return false
	}
	l, log := &sl.service, s.log.With(zap.String("partition", r.Name), zap.String("directory", dir))
	if s.opts.Maintenance() {
		l.endings = 0
		log.Warn("service exited and will be restarted when maintenance ends")
		return true
	}
	if now.Sub(l.opened) > steady {
		l.endings = 0
	}
	l.endings++
	l.due = now.Add(pause(l.endings))
	log.Warn("service exited and will be restarted; to keep it stopped, put the node into maintenance first",
		zap.Int("times", l.endings), zap.Time("at", l.due))
	return true
}

// pause is how long a service stays down that has ended so many times.
func pause(endings int) time.Duration {
	if endings < 2 {
		return 0
	}
	return min(pauseMin<<min(endings-2, 10), pauseMax)
}

// mayStart says why a service that has ended by itself is not started at this moment.
func (s *Store) mayStart(sl *slot, r record) error {
	if !s.opts.Starts {
		return nil
	}
	if found, err := openfiles.Servers(s.files(sl, r).data); err == nil && len(found) > 0 {
		return nil // somebody has
	}
	if s.opts.Maintenance() {
		return cluster.Errorf(cluster.ReasonBlocked, "the service of %s exited during the maintenance of its node, "+
			"and restarts when that ends (naradctl-plane cluster maintenance stop THIS-NODE)", r.Name)
	}
	if time.Now().Before(sl.service.due) {
		return cluster.Errorf(cluster.ReasonBlocked, "the service of %s exited %d times in a row and restarts at %s: "+
			"see its log; to keep it stopped, "+
			"put its node into maintenance first (naradctl-plane cluster maintenance start THIS-NODE)",
			r.Name, sl.service.endings, sl.service.due.Format(time.TimeOnly))
	}
	return nil
}
