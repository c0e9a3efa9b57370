package redis

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
)

const (
	// replicationTimeout, in seconds, is long enough for a throttled copy.
	replicationTimeout = "600"
	// minReplicaBuffer is the minimum size of the source's output buffer for a standby that is still loading.
	minReplicaBuffer = 256 << 20
	// standbyName identifies the standby among the source's replicas, in place of its IP address.
	standbyName = "naradctl-plane-standby"
)

// disklessSync makes the source stream a snapshot immediately, without using its disk.
var disklessSync = settings{"repl-diskless-sync": "yes", "repl-diskless-sync-delay": "0"}

// StartReplication implements driver.Replicator.
func (d *Driver) StartReplication(ctx context.Context, p driver.Partition) ([]byte, error) {
	m := d.lock(p)
	defer m.mu.Unlock()
	s, err := d.connect(ctx, p)
	if err != nil {
		return nil, err
	}
	defer s.disconnect()
	if s.Phase == paused {
		return nil, errInterrupted
	}
	s.LostWrites = false
	info, err := s.record(ctx)
	if err != nil {
		return nil, err
	}
	m.replicating, m.savesBefore = true, ""
	limits := s.Settings[bufferLimits]
	if current := replicaLimit(limits); current != replicaLimit(s.Applied[bufferLimits]) {
		// An unlimited buffer stays so, because the limit also applies to the operator's replicas.
		if class, hard, soft := parseLimit(current); hard+soft > 0 {
			// CONFIG REWRITE prints an odd number without a unit, so that unpersist recognizes it.
			buffer := max(minReplicaBuffer, info.number("used_memory")/2, hard, soft) | 1
			limits = strings.Replace(limits, current, fmt.Sprint(class, " ", buffer, " 0 0"), 1)
		}
	}
	if err := s.change(ctx, disklessSync.with(settings{bufferLimits: limits})); err != nil {
		return nil, err
	}
	return s.encodeSpec(info, nil)
}

var errInterrupted = errors.New("an earlier cutover was interrupted")

// StopReplication implements driver.Replicator.
func (d *Driver) StopReplication(ctx context.Context, p driver.Partition) error {
	m := d.lock(p)
	defer m.mu.Unlock()
	m.replicating = false
	s, err := d.load(p)
	if dbhost.Absent(err) {
		return nil
	}
	if err != nil || !s.running() || s.Phase != serving || len(s.Undo) == 0 {
		return err
	}
	if err := s.connect(ctx); err != nil {
		return err
	}
	defer s.disconnect()
	return s.maintain(ctx)
}

// DialSource implements driver.Replicator.
func (d *Driver) DialSource(ctx context.Context, p driver.Partition) (net.Conn, error) {
	s, err := d.connect(ctx, p)
	if err != nil {
		return nil, err
	}
	defer s.disconnect()
	// Invariant I9: a full copy from a restarted server would replace the standby's writes.
	if s.LostWrites || s.Phase == paused && s.client.login != s.Freeze.login() {
		return nil, errLostWrites
	}
	// A server that is still loading counts as unreachable, which is retried, and not as refusing the standby.
	if err := s.client.run(ctx, "ping"); err != nil {
		return nil, err
	}
	conn, err := s.client.stream(ctx, s.account, command{"replconf", "ip-address", standbyName})
	if err != nil {
		return nil, err
	}
	return &sourceStream{Conn: conn, aborted: func() { s.memory.aborts.add(s.process) }}, nil
}

// Position implements driver.Replicator.
func (d *Driver) Position(ctx context.Context, p driver.Partition) (uint64, error) {
	s, err := d.connect(ctx, p)
	if err != nil {
		return 0, err
	}
	defer s.disconnect()
	info, err := s.client.info(ctx)
	return info.number("master_repl_offset"), err
}

// PrepareCutover implements driver.Replicator.
func (d *Driver) PrepareCutover(ctx context.Context, p driver.Partition) error {
	s, err := d.connect(ctx, p)
	if err != nil {
		return err
	}
	defer s.disconnect()
	return s.awaitStream(ctx)
}

// replicasOf returns the fields of each replica in INFO: ip, port, state and offset.
func replicasOf(info settings) (replicas []settings) {
	for i := range info.number("connected_slaves") {
		replica := settings{}
		for field := range strings.SplitSeq(info[fmt.Sprint("slave", i)], ",") {
			name, value, _ := strings.Cut(field, "=")
			replica[name] = value
		}
		replicas = append(replicas, replica)
	}
	return replicas
}

// isOurs reports whether a replica is the move's standby. One that an earlier release started announces the source's
// replica-announce-ip, if that is set.
func (s *server) isOurs(replica settings) bool {
	ip := replica["ip"]
	return ip == standbyName || replica["port"] == "0" && ip == s.Settings["replica-announce-ip"]
}

// acknowledged returns the offset that the standby has confirmed.
func (s *server) acknowledged(info settings) (offset uint64, err error) {
	err = errors.New("the standby is no longer connected")
	for _, replica := range replicasOf(info) {
		if s.isOurs(replica) && replica["state"] == "online" {
			offset, err = max(offset, replica.number("offset")), nil
		}
	}
	return offset, err
}

// awaitStream waits until commands reach the standby. After a diskless sync both sides report a working link, but the
// source holds the stream back until the standby's next acknowledgement.
func (s *server) awaitStream(ctx context.Context) error {
	start, err := s.client.info(ctx)
	if err != nil {
		return err
	}
	_, err = s.client.await(ctx, "the standby to confirm new writes", func(info settings) (bool, error) {
		offset, err := s.acknowledged(info)
		if !slices.ContainsFunc(replicasOf(info), s.isOurs) || offset > start.number("master_repl_offset") {
			return true, err
		}
		// A WAIT that cannot be satisfied adds a request for acknowledgements to the stream. If the command is
		// disabled, the source's periodic ping advances the offset instead.
		_ = s.client.run(ctx, "wait", info.number("connected_slaves")+1, 1)
		return false, nil
	})
	return err
}

// Cutover implements driver.Replicator, with one exception to the contract: the writes are not fsynced on the source.
// They stay in the memory of the frozen server, which keeps feeding the standby, until Open or Close.
func (d *Driver) Cutover(ctx context.Context, p driver.Partition) (final driver.Final, err error) {
	m := d.lock(p)
	defer m.mu.Unlock()
	if m.final != nil {
		return *m.final, nil
	}
	s, err := d.connect(ctx, p)
	if err != nil {
		return final, err
	}
	defer s.disconnect()
	if s.Phase != serving {
		return final, errInterrupted
	}
	info, err := s.record(ctx)
	if err != nil {
		return final, err
	}
	if _, err := s.acknowledged(info); err != nil {
		return final, err
	}
	if info, err = s.freeze(ctx, info); err != nil {
		return final, err
	}
	if info["role"] != "master" {
		return final, errReplica
	}
	final = driver.Final{Position: info.number("master_repl_offset"), History: info["master_replid"]}
	if final.Spec, err = s.encodeSpec(info, nil); err != nil {
		return final, err
	}
	m.final = &final
	return final, nil
}
