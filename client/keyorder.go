package client

import (
	"context"
	"maps"
	"time"

	"github.com/cespare/xxhash/v2"

	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
)

// This file is the client's part of the rule described under "Key order" in package nodeagent/dataplane: a key is
// pinned to the agent that has queued records with that key, so that later records cannot overtake them.

// pin is the node to which a key is pinned.
type pin struct {
	node  string
	since time.Time
}

// pinTTL is the minimum time for which an unused pin lasts. It exceeds the 30 s after which an agent reroutes queued
// records with a key.
const pinTTL = time.Minute

// nodeFor returns the node to send records to; empty if any will do. It fails if no agent is known.
func (r *routes) nodeFor(ctx context.Context, topic string, records ...*nodev1.ProduceRecord) (string, error) {
	if len(records) == 0 || len(records[0].GetKey()) == 0 && r.pins.Load() == 0 || len(r.c.opts.Agents) > 0 {
		return "", nil
	}
	t, err := r.table(topic, (*nodev1.ProduceRequest)(nil))
	if err != nil {
		return "", err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.mu.known {
		t.mu.Unlock()
		_, err = t.agents(ctx, r.c.opts.Patience, func() string { return "" })
		t.mu.Lock()
	}
	if err != nil {
		return "", err
	}
	return t.nodeFor(records), nil
}

// keyAddresses returns the address to which a request's keys are pinned, and that of its first key's owner. Either
// may be empty.
func (r *routes) keyAddresses(req *nodev1.ProduceRequest) (pinned, owner string) {
	r.lock.Lock()
	t := r.of[req.GetTopic()]
	r.lock.Unlock()
	if t == nil {
		return "", ""
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	pinned = t.mu.nodes[t.pinnedNode(req.GetRecords())].GetAddress()
	return pinned, t.mu.nodes[t.keyOwner(req.GetRecords())].GetAddress()
}

// updatePins routes later records with the same keys to waitingAt, the agent that has queued these records. If
// waitingAt is empty, it removes those pins. sent is when the request was sent.
func (r *routes) updatePins(topic string, records []*nodev1.ProduceRecord, waitingAt string, sent time.Time) {
	if waitingAt == "" && r.pins.Load() == 0 || len(r.c.opts.Agents) > 0 {
		return
	}
	t, err := r.table(topic, (*nodev1.ProduceRequest)(nil))
	if err != nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	before, now := len(t.mu.pins), time.Now()
	if now.Sub(t.mu.swept) > pinTTL {
		t.mu.swept = now
		maps.DeleteFunc(t.mu.pins, func(_ uint64, p pin) bool { return now.Sub(p.since) > pinTTL })
	}
	for _, record := range records {
		if len(record.GetKey()) == 0 {
			continue
		}
		if key := xxhash.Sum64(record.GetKey()); waitingAt != "" {
			t.mu.pins[key] = pin{waitingAt, now}
		} else if t.mu.pins[key].since.Before(sent) { // a concurrent call's records may still be queued
			delete(t.mu.pins, key)
		}
	}
	r.pins.Add(int64(len(t.mu.pins) - before))
}

// nodeFor returns the node to which a key is pinned, or else the owner of the first key. The caller holds the lock,
// as for the following methods.
func (t *table) nodeFor(records []*nodev1.ProduceRecord) string {
	if node := t.pinnedNode(records); node != "" {
		return node
	}
	return t.keyOwner(records)
}

func (t *table) pinnedNode(records []*nodev1.ProduceRecord) string {
	if len(t.mu.pins) == 0 {
		return ""
	}
	for _, r := range records {
		if p, ok := t.mu.pins[xxhash.Sum64(r.GetKey())]; ok && len(r.GetKey()) > 0 {
			return p.node
		}
	}
	return ""
}

func (t *table) keyOwner(records []*nodev1.ProduceRecord) string {
	if len(records) == 0 || len(records[0].GetKey()) == 0 {
		return ""
	}
	return t.owner(xxhash.Sum64(records[0].GetKey())) // the agents' partitioning
}
