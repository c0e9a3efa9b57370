package directory

import (
	"time"

	"github.com/naradctl/naradctl-plane/internal/backoff"
)

const (
	watchInterval = 2 * time.Second
	// measureEvery is the number of watch intervals between measurements of the copies' sizes.
	measureEvery = 15
	// searchTime bounds the time that one Look spends searching for processes. Checking known processes is cheap.
	searchTime = 200 * time.Millisecond
)

// watch does the store's periodic work until it shuts down.
func (s *Store) watch() {
	s.done.Go(func() { s.prober.run(s.life) })
	s.done.Go(func() { s.prober.watchRetained(s.life) })
	for n := 1; ; n++ {
		if n%measureEvery == 0 {
			s.root.keepReserve()
		}
		s.measure(n%measureEvery == 0)
		s.Look()
		if !backoff.Sleep(s.life, watchInterval) {
			return
		}
	}
}

// Look checks once that the driver answers and that every open partition is being served. It must not be called
// concurrently.
func (s *Store) Look() {
	d, err := s.supervisor.describe(s.life)
	back := err == nil && s.supervisor.noteAnswer(d)
	until := time.Now().Add(searchTime)
	for _, sl := range s.allSlots() {
		// Skip a partition that is being opened, frozen or closed. The next call checks it.
		if !sl.structure.TryLock() {
			continue
		}
		known := sl.view.state == stateExited
		s.checkFiles(sl)
		ended := s.supervisor.hasEnded(sl, until)
		back := s.supervisor.noLongerLeftAlone(sl) || back
		s.trackFiles(sl)
		s.tendUnit(sl)
		s.expireReplication(sl)
		if !sl.replication.outbound.Load() && time.Since(sl.listing.taken) > holdTime {
			sl.listing = listing{} // its move was cancelled
		}
		sl.structure.Unlock()
		if ended || known && back {
			s.opts.Ended(sl.p, known)
		}
	}
}
