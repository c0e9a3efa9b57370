package transfer

import (
	"sync"
	"time"
)

// maxPollRate bounds the linearizable reads per second that a node makes for all old copies that are only waiting, such
// as for a dead owner or for the end of an evacuation.
const maxPollRate = 20

// pollSet holds the keys of the markers that share maxPollRate. It is safe for concurrent use, and its zero value is
// empty.
type pollSet struct {
	mu   sync.Mutex
	keys map[string]bool
}

// add adds a marker, and returns the delay before its next read.
func (s *pollSet) add(m Marker, atLeast time.Duration) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.keys == nil {
		s.keys = map[string]bool{}
	}
	s.keys[m.key()] = true
	return max(atLeast, time.Duration(len(s.keys))*time.Second/maxPollRate)
}

func (s *pollSet) remove(m Marker) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.keys, m.key())
}

// Polls reports whether the last Step for a marker has scheduled a read within the node's limit. The caller should
// then call Step early only if something has changed.
func (r *Reclaimer) Polls(m Marker) bool {
	r.polls.mu.Lock()
	defer r.polls.mu.Unlock()
	return r.polls.keys[m.key()]
}
