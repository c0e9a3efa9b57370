package client

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// resolveGrace is how long the routes may lag. A refusal is returned only after this time, so that a caller finds the
// topic that it has just created. A watch that reconnects within this time does not count as an outage.
const resolveGrace = time.Second

// Resolve returns the host:port that the driver on a partition's owner publishes for clients. Call Resolve before each
// attempt at a request: the first call for a topic starts a watch, and later calls read from memory. The caller needs a
// grant to produce to or consume from the topic.
//
// Resolve waits, until ctx ends, while a move has frozen the partition or the owner has not opened it. While the
// controllers are unreachable, Resolve returns the last known owner. The result can be outdated, so retry a request
// that the service refuses.
//
// ReasonOf an error is NOT_FOUND for an unknown topic or index, INVALID for a log, BLOCKED if the owner publishes no
// address, and FORBIDDEN without a grant.
func (c *Client) Resolve(ctx context.Context, topic string, index uint32) (address string, err error) {
	err = c.routes.await(ctx, topic, func(s *serviceRoutes) (err error) {
		address, err = s.address(index, time.Now())
		return err
	})
	if err != nil {
		return "", fmt.Errorf("resolve %s/%d: %w", topic, index, err)
	}
	return address, nil
}

// Partitions returns a topic's number of partitions, from the same watch as Resolve.
func (c *Client) Partitions(ctx context.Context, topic string) (count uint32, err error) {
	err = c.routes.await(ctx, topic, func(s *serviceRoutes) error {
		count = s.count
		return nil
	})
	if err != nil {
		return 0, fmt.Errorf("count the partitions of %s: %w", topic, err)
	}
	return count, nil
}

// await calls lookup after each change of an existing topic's routes, until lookup succeeds. A refusal ends the wait
// after resolveGrace, and any other error only with ctx.
func (r *routes) await(ctx context.Context, topic string, lookup func(*serviceRoutes) error) (err error) {
	if topic == "" {
		return invalidError("the topic's name is empty")
	}
	var t *table
	for start := time.Now(); ; {
		if t == nil {
			if t, err = r.table(topic, (*planev1.ListRoutesRequest)(nil)); err != nil {
				return err
			}
		}
		known, changed, err := t.lookUp(topic, lookup)
		switch waited := time.Since(start); {
		case !known && denied(err) && waited < denialGrace:
			t = nil // the denial has ended the table's watch
		case known && (err == nil || DetailOf(err) != nil && waited >= resolveGrace),
			!known && givesUp(err, waited >= r.c.opts.Patience):
			return err
		case err == nil:
			err = errors.New("no controller has answered")
		}
		select {
		case <-changed:
		case <-time.After(resolveGrace / 4):
		case <-r.ctx.Done():
			return errClientClosed
		case <-ctx.Done():
			return fmt.Errorf("%w: %w", ctx.Err(), err)
		}
	}
}

// lookUp calls lookup if the routes are known and contain the topic. Until they are known, err is the watch's error.
func (t *table) lookUp(
	topic string, lookup func(*serviceRoutes) error,
) (known bool, changed <-chan struct{}, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	switch s := &t.mu.service; {
	case !t.mu.known:
		err = t.mu.failed
	case s.denial != nil:
		err = s.denial
	case s.topic == nil:
		err = notFoundError("topic %s does not exist", topic)
	default:
		err = lookup(s)
	}
	return t.mu.known, t.mu.changed, err
}

// serviceRoutes is the part of a table that locates the service of a store's topic. It performs no I/O.
type serviceRoutes struct {
	topic *planev1.Topic // nil while the topic does not exist
	// count and assignments belong to the topic with this id, and survive a snapshot. Restored controllers report the
	// backup's values at first, and an outdated count would send keys to the wrong partitions.
	id          uint64
	count       uint32
	assignments map[uint32]*planev1.Assignment // empty for a log
	// addresses keeps an entry when its node stops listing the store or is declared dead, because a service can
	// outlive its agent, or be too busy to answer the agent in time.
	addresses map[nodeStore]string
	// disconnected is when the watch lost its stream, and denial is the refusal of the client's credentials. The next
	// event clears both.
	disconnected time.Time
	denial       error
}

type nodeStore struct{ node, store string }

func (s *serviceRoutes) apply(e Event) {
	s.disconnected, s.denial = time.Time{}, nil
	if e.Reset {
		s.topic = nil
	}
	for _, c := range e.Changes {
		switch c := c.GetChange().(type) {
		case *planev1.Change_Node:
			for _, store := range c.Node.GetStores() {
				s.addresses[nodeStore{c.Node.GetNodeId(), store.GetName()}] = store.GetAddress()
			}
		case *planev1.Change_NodeRemoved:
			maps.DeleteFunc(s.addresses, func(k nodeStore, _ string) bool { return k.node == c.NodeRemoved })
			// Only an owner that was remembered across a restore can leave without a new assignment.
			for index, a := range s.assignments {
				if a.GetOwner() == c.NodeRemoved {
					s.assignments[index] = &planev1.Assignment{Unconfirmed: true}
				}
			}
		case *planev1.Change_Topic:
			if id := c.Topic.GetTopicId(); id != s.id {
				s.id, s.count, s.assignments = id, 0, map[uint32]*planev1.Assignment{}
			}
			s.topic, s.count = c.Topic, max(s.count, c.Topic.GetPartitions())
		case *planev1.Change_TopicRemoved:
			// Controllers before 0.9 also send the removals of other topics.
			if c.TopicRemoved == s.id {
				s.topic = nil
			}
		case *planev1.Change_Assignment:
			index := c.Assignment.GetPartition().GetIndex()
			if s.topic.GetStore() != "" && (!c.Assignment.GetUnconfirmed() || s.assignments[index] == nil) {
				s.assignments[index] = c.Assignment
			}
		}
	}
}

// address returns where a partition is served. An error without a reason means that the caller should wait.
func (s *serviceRoutes) address(index uint32, now time.Time) (string, error) {
	a, store := s.assignments[index], s.topic.GetStore()
	address, listed := s.addresses[nodeStore{a.GetOwner(), store}]
	switch {
	case store == "":
		return "", invalidError("the topic is a log, which has no service: use a producer or a consumer")
	case a == nil:
		return "", notFoundError("the topic's partitions are 0 to %d", s.count-1)
	case a.GetUnconfirmed():
		return "", errors.New("the owner has not been confirmed since the controllers were restored")
	case a.GetOwnerEpoch() == 0: // older controllers hide the epoch and the stores from a caller without a role
		return "", blockedError("controllers before 0.9 publish no addresses: upgrade the cluster")
	case !listed:
		return "", fmt.Errorf("the driver of store %s on %s does not answer its agent", store, a.GetOwner())
	case address == "":
		return "", blockedError("store %s on %s publishes no address: return one from the driver's Describe, "+
			"check the agent's log, and finish any upgrade to 0.9", store, a.GetOwner())
	case !s.disconnected.IsZero() && now.Sub(s.disconnected) >= resolveGrace:
		// The end of a move would go unnoticed. Trying the owner is safe, because a closed partition refuses requests.
	case a.GetGranted():
		return "", fmt.Errorf("the partition is frozen for its move from %s to %s", a.GetOwner(), a.GetTarget())
	case !a.GetOpened():
		return "", fmt.Errorf("%s has not opened the partition", a.GetOwner())
	}
	return address, nil
}
