package etcdraft

import (
	"cmp"
	"slices"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/consensus"
)

// The Raft configuration records the address at which a member was admitted, but the member may later restart at
// another address. A member therefore announces the current address on every outgoing stream, and dials all peers when
// no messages arrive. The peers learn the new address without a configuration change.

// address returns a member's latest known address. Callers hold t.mu.
func (t *transport) address(m consensus.Member) string {
	if a := t.mu.moved[m.ID]; a != "" {
		return a
	}
	return m.Address
}

// recordedAddress returns the address at which the cluster last knew a member. Callers must not hold t.mu.
func (t *transport) recordedAddress(m consensus.Member) string {
	if t.cfg.Locate == nil {
		return m.Address
	}
	return cmp.Or(t.cfg.Locate(m.ID), m.Address)
}

// noteAnnounced records the address that a member announced.
func (t *transport) noteAnnounced(id consensus.ID, address string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.mu.announced[id] = address
}

// foundAt records the address at which a member accepted a stream.
func (t *transport) foundAt(id consensus.ID, address string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	m, ok := t.lookup(id)
	if !ok || m.Address == address {
		return
	}
	t.log.Info("member address changed", zap.String("peer", m.Name), zap.String("from", m.Address),
		zap.String("to", address))
	t.mu.moved[id] = address
}

// candidateAddresses returns the addresses to try for a member, most likely first: the last working address, the
// announced address, the address at admission, hints from other members, the result of Config.Locate, and the entry in
// InitialMembers. A wrong address is harmless, because the receiver's store ID is always verified.
func (t *transport) candidateAddresses(id consensus.ID) []string {
	t.mu.Lock()
	m, _ := t.lookup(id)
	out := []string{m.Address, t.mu.announced[id], t.mu.members.members[id].Address}
	for _, hint := range t.mu.hints {
		out = append(out, hint.Get(memberKey(id)))
	}
	t.mu.Unlock()
	if t.cfg.Locate != nil {
		out = append(out, t.cfg.Locate(id))
	}
	for _, p := range t.cfg.InitialMembers {
		if p.Name == m.Name {
			out = append(out, p.Address)
		}
	}
	var distinct []string
	for _, a := range out {
		if a != "" && a != t.cfg.AdvertiseAddress && !slices.Contains(distinct, a) {
			distinct = append(distinct, a)
		}
	}
	return distinct
}

// addressOf is like address, but takes t.mu and returns the advertised address for this member.
func (t *transport) addressOf(m consensus.Member) string {
	if m.StoreID == t.dir.storeID {
		return t.cfg.AdvertiseAddress
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.address(m)
}
