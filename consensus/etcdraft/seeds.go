package etcdraft

import (
	"maps"
	"net/url"
	"slices"
	"strconv"
	"sync"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/consensus"
	"github.com/naradctl/naradctl-plane/internal/backoff"
)

// If all members change addresses at the same time, no member knows where to announce the change. A member therefore
// asks Config.Seeds, and the peers found so far, for the addresses of unreachable peers. The answers are only hints,
// because only the right store accepts a stream.

// headerMembers accompanies an identity. It holds the members' latest known addresses as a URL query, by member ID,
// and the sender's seeds: a follower dials only its leader, so the leader must search on its behalf.
const (
	headerMembers = "Naradplane-Raft-Members"
	seedKey       = "seed"
)

func memberKey(id consensus.ID) string { return strconv.FormatUint(uint64(id), 10) }

// knownAddresses returns the value of headerMembers.
func (t *transport) knownAddresses() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	known := url.Values{seedKey: t.cfg.Seeds}
	for id, m := range t.mu.members.members {
		address := t.mu.announced[id]
		if address == "" {
			address = t.address(m)
		}
		known.Set(memberKey(id), address)
	}
	return known.Encode()
}

// locateMembers starts a round of requests for hints, unless one ran within the last election timeout.
func (t *transport) locateMembers() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.mu.locating || t.mu.closed {
		return
	}
	t.mu.locating = true
	sources := slices.Concat(t.cfg.Seeds, slices.Collect(maps.Values(t.mu.announced)))
	sources = slices.AppendSeq(sources, maps.Values(t.mu.moved))
	for _, hint := range t.mu.hints {
		sources = append(sources, hint[seedKey]...)
	}
	slices.Sort(sources)
	sources = slices.DeleteFunc(slices.Compact(sources), func(address string) bool { return address == "" })
	t.wg.Go(func() {
		hints := make([]url.Values, len(sources))
		var round sync.WaitGroup
		for i, address := range sources {
			round.Go(func() { hints[i] = t.hintsFrom(address) })
		}
		round.Wait()
		t.mu.Lock()
		t.mu.hints = hints
		t.mu.Unlock()
		backoff.Sleep(t.ctx, t.cfg.electionTimeout())
		t.mu.Lock()
		t.mu.locating = false
		t.mu.Unlock()
	})
}

// hintsFrom asks one member for addresses. A member of an older release reveals only its own.
func (t *transport) hintsFrom(address string) url.Values {
	identity, header, err := t.identityAt(t.ctx, address)
	if err != nil {
		t.log.Debug("cannot ask for the members' addresses", zap.String("address", address), zap.Error(err))
		return nil
	}
	known, _ := url.ParseQuery(header.Get(headerMembers)) // malformed hints are useless, not harmful
	t.mu.Lock()
	defer t.mu.Unlock()
	if identity.GetClusterId() != t.mu.members.clusterID {
		return nil
	}
	for id, m := range t.mu.members.members {
		if m.StoreID == identity.GetStoreId() {
			t.mu.announced[id] = identity.GetAddress()
		}
	}
	return known
}
