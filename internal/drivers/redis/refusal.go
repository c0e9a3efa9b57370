package redis

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// writeTimeout is how long the trial write may wait. CLIENT PAUSE WRITE holds it until the pause ends.
const writeTimeout = time.Second

// watchRefusals updates the result of Extras.Refusal. It may close the connection. The caller holds the instance's
// lock.
func (s *server) watchRefusals(ctx context.Context) {
	trial, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()
	// The server admits this command like any other write. With an empty value it neither creates nor changes a key,
	// and reaches no replica or append-only file.
	err := s.client.run(trial, "setrange", "naradctl-plane:probe", 0, "")
	switch {
	case ctx.Err() != nil:
		return
	case errors.Is(err, context.DeadlineExceeded):
		err = fmt.Errorf("a write waits for over %s: end any pause with CLIENT UNPAUSE, or see SLOWLOG GET",
			writeTimeout)
	case refused(err, "OOM"):
		err = errors.New("writes fail because the server has reached maxmemory: raise that limit, delete " +
			"keys, or change maxmemory-policy")
	case refused(err, "NOREPLICAS"):
		err = errors.New("writes fail because too few replicas follow it: repair them, or lower min-replicas-to-write")
	case refused(err, "READONLY"):
		err = errors.New("writes fail because the server is a replica: run REPLICAOF NO ONE, unless that is intended")
	default:
		err = nil // other errors concern the driver's user or the command's name, or fail the probe's PING too
	}
	s.memory.refusal.Observe(time.Now(), err)
}

// refusal implements contract.Extras.Refusal.
func (d *Driver) refusal(dir string) error { return d.instances.Get(dir).refusal.Lasting() }
