package partitionlog

import (
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/naradctl/naradctl-plane/internal/backoff"
)

// servingFor is how long after an append the store counts as serving clients.
const servingFor = time.Second

// served records the time of an append.
func (s *Store) served() { s.lastServed.Store(int64(time.Since(s.opened))) }

// serving reports whether clients have appended recently. It is always false on a simulated file system.
func (s *Store) serving() bool {
	last := s.lastServed.Load()
	return s.fs == vfs.Default && last > 0 && time.Since(s.opened)-time.Duration(last) < servingFor
}

// Yields implements store.Staging. A copy yields while the store serves clients, unless clients are waiting for the
// copy itself.
func (st *staging) Yields() bool { return !st.hurried.Load() && st.s.serving() }

// Hurry implements store.Staging.
func (st *staging) Hurry(on bool) { st.hurried.Store(on) }

// serialized runs one step of a copy. Copies that yield run their steps one at a time, because concurrent steps delay
// clients: with three copies on two CPUs, the median produce latency rose from 3 ms to 10 ms.
func (st *staging) serialized(step func()) {
	if st.Yields() {
		st.s.copying.Lock()
		defer st.s.copying.Unlock()
	}
	step()
}

// throttled runs a step that the transfer's rate limit does not cover. While the copy yields, it sleeps for as long as
// such steps take, which halves their CPU and disk load.
func (st *staging) throttled(step func()) {
	if st.hurried.Load() {
		step()
		return
	}
	st.s.throttled(step)
}

// throttled is staging.throttled for work that no client waits for.
func (s *Store) throttled(step func()) {
	if !s.serving() {
		step()
		return
	}
	s.copying.Lock()
	defer s.copying.Unlock()
	began := time.Now()
	step()
	s.rested.after(time.Since(began), func(d time.Duration) time.Duration {
		began := time.Now()
		backoff.Sleep(s.life, d)
		return time.Since(began)
	})
}

// maxRestCredit is the resolution of Go's timers in an idle process. It also bounds the work between two rests.
const maxRestCredit = time.Millisecond

// restCredit is how much longer copies have rested than worked. A step takes about a tenth of the shortest possible
// sleep, so a sleep after every step would leave a copy idle most of the time.
type restCredit time.Duration

// after accounts for work, and calls sleep if the credit does not cover it. sleep returns how long it really took.
func (c *restCredit) after(work time.Duration, sleep func(time.Duration) time.Duration) {
	credit := time.Duration(*c) - work
	if credit < 0 {
		credit += sleep(-credit)
	}
	*c = restCredit(min(credit, maxRestCredit))
}
