package dataplane

import (
	"errors"
	"fmt"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// Released API that only other modules use.

// Counts is a snapshot of Stats.
type Counts struct {
	Accepted, Delivered, Rerouted, Discarded uint64
	Refused, Late                            uint64
	Consumed, Redelivered, Acked             uint64
}

// Counts returns the current values of Stats.
func (s *Service) Counts() Counts {
	c := &s.Stats
	return Counts{
		Accepted: c.Accepted.Load(), Delivered: c.Delivered.Load(), Rerouted: c.Rerouted.Load(),
		Discarded: c.Discarded.Load(), Refused: c.Refused.Load(), Late: c.Late.Load(),
		Consumed: c.Consumed.Load(), Redelivered: c.Redelivered.Load(), Acked: c.Acked.Load(),
	}
}

// TopicName returns a topic's name, or its id if the name is unknown.
func (r *Router) TopicName(id cluster.TopicID) string {
	r.mu.RLock()
	defer r.mu.RUnlock()
	if t, ok := r.mu.topics[id]; ok && t.topic.Name != "" {
		return t.topic.Name
	}
	return fmt.Sprint(uint64(id))
}

// Validate reports every value that is out of range.
func (c Config) Validate() error {
	var errs []error
	check := func(ok bool, key, allowed string) {
		if !ok {
			errs = append(errs, fmt.Errorf("%s: must be %s", key, allowed))
		}
	}
	check(c.IngressMaxBytes >= 8<<20, "ingress_bytes", "at least 8 MiB")
	check(c.RerouteAfter >= time.Millisecond && c.RerouteAfter <= time.Minute, "reroute_after", "1ms to 1m")
	check(c.BatchBytes == 0 || c.BatchBytes >= 4<<10 && c.BatchBytes <= 2<<20, "batch_bytes", "4 KiB to 2 MiB")
	check(c.DispatchMemory >= 1<<20, "dispatch_memory", "at least 1 MiB")
	check(c.AppendsPerOwner >= 1 && c.AppendsPerOwner <= 1024, "appends_per_owner", "1 to 1024")
	check(c.RequestTimeout >= 100*time.Millisecond && c.RequestTimeout <= time.Minute,
		"request_timeout", "100ms to 1m")
	check(c.VisibilityTimeout >= MinVisibility && c.VisibilityTimeout <= MaxVisibility,
		"visibility_timeout", "1s to 12h")
	check(c.MaxReservations >= 1 && c.MaxReservations <= 10_000_000, "max_reservations", "1 to 10000000")
	check(c.MaxGroups >= 1 && c.MaxGroups <= 100_000, "max_groups", "1 to 100000")
	return errors.Join(errs...)
}
