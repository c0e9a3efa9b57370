package partitionlog

import (
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/naradctl/naradctl-plane/internal/backoff"
)

// servingFor is how long after an append a store counts as one that serves clients.
const servingFor = time.Second

// served notes that a client's records are appended.
func (s *Store) served() { s.lastServed.Store(int64(time.Since(s.opened))) }

// serving says that clients use the store now, on a real disk.
func (s *Store) serving() bool {
	last := s.lastServed.Load()
	return s.fs == vfs.Default && last > 0 && time.Since(s.opened)-time.Duration(last) < servingFor
}

// Yields implements store.Staging: when there are clients, and none of them waits for this copy.
func (st *staging) Yields() bool { return !st.hurried.Load() && st.s.serving() }

// Hurry implements store.Staging.
func (st *staging) Hurry(on bool) { st.hurried.Store(on) }

// inTurn does a step of copying. All that are made way for clients do theirs one at a time, because clients wait for
// those that are under way: on two processors with three copies at once, half of the producers' requests took 10 ms
// instead of 3.
func (st *staging) inTurn(step func()) {
	if st.Yields() {
		st.s.copying.Lock()
		defer st.s.copying.Unlock()
	}
	step()
}

// restfully does a step that no rate limits. While the copy yields, it rests as long as such steps take.
func (st *staging) restfully(step func()) {
	if !st.Yields() {
		step()
		return
	}
	s := st.s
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
