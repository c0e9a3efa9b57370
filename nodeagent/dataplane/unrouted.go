package dataplane

import (
	"maps"
	"slices"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/destroy"
)

// maxRemovals bounds each map of removals. Forgotten evidence is fetched again when it is needed.
const maxRemovals = 4096

// removals holds a router's evidence about topics that it has no routes for. The router's lock guards it.
type removals struct {
	// deleted has the topics whose deletion the watch has shown or the controllers have confirmed.
	deleted map[cluster.TopicID]destroy.Evidence
	// discarded has the queues that an operator has given up.
	discarded map[cluster.PartitionID]bool
	// followers has the missing follower topics for which a log holds expired records.
	followers map[cluster.TopicID]bool
}

func newRemovals() removals {
	return removals{
		deleted: map[cluster.TopicID]destroy.Evidence{}, discarded: map[cluster.PartitionID]bool{},
		followers: map[cluster.TopicID]bool{},
	}
}

func (r removals) noteDeleted(id cluster.TopicID, record string) {
	if len(r.deleted) >= maxRemovals {
		clear(r.deleted)
	}
	r.deleted[id] = destroy.TopicDeleted(record)
}

// forget drops the evidence about a topic that exists again.
func (r removals) forget(id cluster.TopicID) {
	delete(r.deleted, id)
	maps.DeleteFunc(r.discarded, func(p cluster.PartitionID, _ bool) bool { return p.Topic == id })
}

// mayDrop returns the evidence on which a partition's queued records may be dropped, or the zero value.
//
// Invariant I9: that a topic is missing from the routes is no evidence.
func (r *Router) mayDrop(p cluster.PartitionID) destroy.Evidence {
	r.mu.RLock()
	defer r.mu.RUnlock()
	if r.mu.removals.discarded[p] {
		return destroy.Operator("cluster partition discard")
	}
	return r.mu.removals.deleted[p.Topic]
}

// KeepQueues selects the topics whose queued records outlast a deletion that the watch shows, until ConfirmDeleted or
// DiscardQueue. keeps is called under the router's lock, and must not block.
func (r *Router) KeepQueues(keeps func(cluster.TopicID) bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.mu.keepsQueues = keeps
}

// missesFollower notes that a log holds records for a follower topic that is missing from the routes.
func (r *Router) missesFollower(id cluster.TopicID) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.mu.removals.followers) < maxRemovals {
		r.mu.removals.followers[id] = true
	}
}

// ifMissing calls fn under the lock and wakes the deliveries, unless the topic has routes. It reports whether fn was
// called.
func (r *Router) ifMissing(id cluster.TopicID, fn func(removals)) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if _, exists := r.mu.topics[id]; exists {
		return false
	}
	fn(r.mu.removals)
	close(r.mu.changed)
	r.mu.changed = make(chan struct{})
	return true
}

// QueuedTopics returns the topics that have records in the ingress queue.
func (s *Service) QueuedTopics() map[cluster.TopicID]bool {
	s.in.mu.Lock()
	defer s.in.mu.Unlock()
	topics := map[cluster.TopicID]bool{}
	for p, q := range s.in.mu.queues {
		if len(q.mem) > 0 || q.disk.chunks > 0 {
			topics[p.Topic] = true
		}
	}
	return topics
}

// UnroutedQueues returns the size of each queue whose topic is missing from the routes without evidence of a deletion.
func (s *Service) UnroutedQueues() map[cluster.PartitionID]cluster.Bytes {
	out := map[cluster.PartitionID]cluster.Bytes{}
	s.in.mu.Lock()
	for p, q := range s.in.mu.queues {
		if size := q.disk.bytes + amountOf(q.mem...).bytes; size > 0 {
			out[p] = cluster.Bytes(size)
		}
	}
	s.in.mu.Unlock()
	maps.DeleteFunc(out, func(p cluster.PartitionID, _ cluster.Bytes) bool {
		_, routed := s.router.TopicByID(p.Topic)
		return routed || s.router.mayDrop(p) != destroy.Evidence{}
	})
	return out
}

// MissingFollowers returns the follower topics that were found missing since the last call, while a log holds expired
// records for them.
func (s *Service) MissingFollowers() []cluster.TopicID {
	s.router.mu.Lock()
	defer s.router.mu.Unlock()
	defer clear(s.router.mu.removals.followers)
	return slices.Sorted(maps.Keys(s.router.mu.removals.followers))
}

// ConfirmDeleted drops a topic's queued records and releases what logs hold for it. record describes the controllers'
// evidence, from a linearizable read.
func (s *Service) ConfirmDeleted(id cluster.TopicID, record string) {
	s.router.ifMissing(id, func(r removals) { r.noteDeleted(id, record) })
}

// DiscardQueue drops a partition's queued records on an operator's command. It returns false if the topic exists.
func (s *Service) DiscardQueue(p cluster.PartitionID) bool {
	return s.router.ifMissing(p.Topic, func(r removals) { r.discarded[p] = true })
}
