package partitionlog

import (
	"slices"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// FillingTopics returns the topics that have an open log with an incomplete Fill.
func (s *Store) FillingTopics() (topics []cluster.TopicID) {
	if !s.everFilling.Load() {
		return nil
	}
	for _, ps := range s.allStates() {
		if l := ps.open(); l != nil && l.isFilling() && !slices.Contains(topics, l.p.Topic) {
			topics = append(topics, l.p.Topic)
		}
	}
	return topics
}

func (l *Log) isFilling() bool {
	l.queue.Lock()
	defer l.queue.Unlock()
	return l.queue.filling
}

// setFillingLocked requires l.queue's lock.
func (l *Log) setFillingLocked(filling bool) {
	l.queue.filling = filling
	if filling {
		l.store.everFilling.Store(true)
	}
}
