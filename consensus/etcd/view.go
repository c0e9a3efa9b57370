package etcd

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"strconv"
	"strings"

	"go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/mvccpb"
	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/naradctl/naradctl-plane/consensus"
)

// view is the local copy of the controller records and election keys.
type view struct {
	controllers map[string]controllerRecord // by name
	candidates  map[string]candidate        // by key
	// revision is the etcd revision that the view reflects. members counts the changes that Changed must announce.
	revision, members int64
}

// candidate is a live controller's election key. Its term is the key's creation revision, and the lowest term leads.
type candidate struct {
	key  string
	id   consensus.ID
	term uint64
}

// first returns the leading candidate, which has the lowest term. ok is false if there are no candidates.
func (v view) first() (first candidate, ok bool) {
	for _, c := range v.candidates {
		if !ok || c.term < first.term {
			first, ok = c, true
		}
	}
	return first, ok
}

// lives reports whether a controller has an election key.
func (v view) lives(id consensus.ID) bool {
	for _, c := range v.candidates {
		if c.id == id {
			return true
		}
	}
	return false
}

// list returns the controllers sorted by ID. All are reported as voters, because any of them may lead.
func (v view) list(self consensus.ID, head, applied uint64) []consensus.MemberStatus {
	var out []consensus.MemberStatus
	for name, c := range v.controllers {
		m := consensus.MemberStatus{
			Member: consensus.Member{
				ID: consensus.ID(c.ID), Name: name, Address: c.Address, StoreID: c.StoreID, Role: consensus.Voter,
			},
			Active: v.lives(consensus.ID(c.ID)),
		}
		m.Stalled = m.Active && c.Stalled
		if m.ID == self {
			c.Applied = applied
		}
		m.Lag = head - min(head, c.Applied)
		out = append(out, m)
	}
	slices.SortFunc(out, func(a, b consensus.MemberStatus) int { return cmp.Compare(a.ID, b.ID) })
	return out
}

// put adds a key to the view. It ignores values that it cannot parse.
func (v *view) put(keys keyspace, kv *mvccpb.KeyValue) {
	key := string(kv.Key)
	if name, ok := strings.CutPrefix(key, keys.controllers()); ok {
		var c controllerRecord
		if err := json.Unmarshal(kv.Value, &c); err != nil || c.ID == 0 {
			return
		}
		if old := v.controllers[name]; old.ID != c.ID || old.Address != c.Address || old.StoreID != c.StoreID {
			v.members++
		}
		v.controllers[name] = c
	} else if strings.HasPrefix(key, keys.election()) {
		id, err := strconv.ParseUint(string(kv.Value), 10, 64)
		if err != nil || id == 0 {
			return
		}
		v.candidates[key] = candidate{key, consensus.ID(id), uint64(kv.CreateRevision)}
		v.members++
	}
}

func (v *view) remove(keys keyspace, key string) {
	v.members++
	delete(v.candidates, key)
	delete(v.controllers, strings.TrimPrefix(key, keys.controllers()))
}

func (b *Backend) runView() error { return b.repeat("watch the controllers", b.watchView) }

// watchView keeps the view up to date until the watch breaks.
func (b *Backend) watchView(ctx context.Context) error {
	ctx, cancel := context.WithCancel(clientv3.WithRequireLeader(ctx))
	defer cancel()
	from, to := b.keys.controllers(), clientv3.GetPrefixRangeEnd(b.keys.election())
	resp, err := try(ctx, b, func(ctx context.Context) (*clientv3.GetResponse, error) {
		return b.cli.Get(ctx, from, clientv3.WithRange(to))
	})
	if err != nil {
		return err
	}
	b.mu.Lock()
	b.mu.view = view{controllers: map[string]controllerRecord{}, candidates: map[string]candidate{},
		revision: resp.Header.Revision, members: b.mu.view.members + 1}
	for _, kv := range resp.Kvs {
		b.mu.view.put(b.keys, kv)
	}
	b.notifyLocked()
	b.mu.Unlock()
	request := &etcdserverpb.WatchCreateRequest{
		Key: []byte(from), RangeEnd: []byte(to), StartRevision: resp.Header.Revision + 1,
	}
	return b.watch(ctx, request, func(events []*mvccpb.Event) error {
		b.mu.Lock()
		defer b.mu.Unlock()
		for _, e := range events {
			if e.Type == mvccpb.Event_DELETE {
				b.mu.view.remove(b.keys, string(e.Kv.Key))
			} else {
				b.mu.view.put(b.keys, e.Kv)
			}
			b.mu.view.revision = max(b.mu.view.revision, e.Kv.ModRevision)
		}
		b.notifyLocked()
		return nil
	})
}
