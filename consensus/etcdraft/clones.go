package etcdraft

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/consensus"
	"github.com/naradctl/naradctl-plane/internal/backoff"
)

// A copy of a data directory has the original's store ID, so only the process tells the two apart. Each member follows
// one process per peer. Before it follows another process, it asks the peer's known addresses whether a different
// process still runs there. A process makes its claim only while it holds the lock of its directory, so an answer
// proves that there are two directories. A restart or a changed address can never produce that proof.

const (
	// headerClaim carries a process's claim. Older releases send none, and are never in conflict.
	headerClaim = "Naradplane-Raft-Claim"
	// headerHolder accompanies the refusal of a clone. It holds the address of the process that keeps the member ID.
	headerHolder = "Naradplane-Raft-Holder"
	claimFormat  = "%x %d %d %d"
)

// logEnd is the term and the index of a log's last entry.
type logEnd struct{ term, index uint64 }

// claim is a process's evidence that it is the member whose store ID it has.
type claim struct {
	// process is random for each start. It is zero if the sender made no claim.
	process uint64
	end     logEnd
	// seniority is the time since the process first had a stream with a peer.
	seniority time.Duration
}

func (c claim) encode() string {
	return fmt.Sprintf(claimFormat, c.process, c.end.term, c.end.index, int64(c.seniority))
}

// claimIn returns the claim in a header, or the zero claim.
func claimIn(h http.Header) (c claim) {
	if _, err := fmt.Sscanf(h.Get(headerClaim), claimFormat, &c.process, &c.end.term, &c.end.index,
		&c.seniority); err != nil {
		return claim{}
	}
	return c
}

// outranks reports whether c has a better claim than other. The later log wins, because the other copy may lack
// acknowledged entries. Seniority decides between equal logs, so that a peer that has met the clone first does not
// displace the process that the other peers follow.
func (c claim) outranks(other claim) bool {
	return cmp.Or(cmp.Compare(c.end.term, other.end.term), cmp.Compare(c.end.index, other.end.index),
		cmp.Compare(c.seniority, other.seniority)) > 0
}

// ownClaim returns this process's claim.
func (t *transport) ownClaim() claim {
	t.mu.Lock()
	defer t.mu.Unlock()
	c := claim{process: t.process, end: *t.logEnd.Load()}
	if !t.mu.firstStream.IsZero() {
		c.seniority = time.Since(t.mu.firstStream)
	}
	return c
}

// defends reports whether this process answers a probe with its claim, which can displace another process.
func (t *transport) defends() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.mu.backend != nil && !t.mu.closed && !t.mu.rolledBack && !t.displaced.Load() && t.mu.yielding == 0
}

// followedProcess is the process with which this member exchanges a peer's messages.
type followedProcess struct {
	process uint64
	address string
	// batches counts the batches of messages from the process.
	batches uint64
}

// holder is a running process, and the address at which it has answered a probe.
type holder struct {
	claim
	address string
}

// probe returns the running process with the best claim to m at any of the addresses, apart from the process except.
// It returns the zero holder if none answers.
func (t *transport) probe(ctx context.Context, m consensus.Member, clusterID string, except uint64,
	addresses ...string) (best holder) {
	found := make([]holder, len(addresses))
	var round sync.WaitGroup
	for i, address := range addresses {
		round.Go(func() {
			identity, header, err := t.identityAt(ctx, address)
			if err == nil && identity.GetStoreId() == m.StoreID && identity.GetClusterId() == clusterID {
				found[i] = holder{claimIn(header), address}
			}
		})
	}
	round.Wait()
	for _, h := range found {
		if h.process != 0 && h.process != except && (best.process == 0 || h.outranks(best.claim)) {
			best = h
		}
	}
	return best
}

// admit decides whether this member follows the process that claims to be member id at address. If this member has
// dialled the address, the address needs no probe.
func (t *transport) admit(id consensus.ID, c claim, address string, dialled bool) *refusal {
	t.mu.Lock()
	m, _ := t.lookup(id)
	before, clusterID := t.mu.followed[id], t.mu.members.clusterID
	t.mu.Unlock()
	if c.process == 0 || c.process == before.process {
		return nil
	}
	addresses := slices.DeleteFunc(slices.Compact([]string{before.address, t.recordedAddress(m)}), func(a string) bool {
		return a == "" || dialled && a == address
	})
	// The probe outlives the request, so that the sender's next attempt succeeds if an old address is silent.
	h := t.probe(t.ctx, m, clusterID, c.process, addresses...)
	if h.process != 0 && !c.outranks(h.claim) {
		no := refuse(http.StatusLocked, "controller %s already runs at %s on another copy of its data directory",
			m.Name, h.address)
		no.holder = h.address
		return no
	}
	if h.process == 0 && t.hasStreamFrom(before.process) {
		// The address may lead to the newcomer while the followed process still runs, so wait for a heartbeat.
		backoff.Sleep(t.ctx, t.cfg.electionTimeout()/2)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	switch now := t.mu.followed[id]; {
	case now.process == c.process:
		return nil
	case now.process != before.process, h.process == 0 && now.batches != before.batches:
		// These messages may have been buffered before a restart, so they do not prove that the sender is a clone.
		return refuse(http.StatusServiceUnavailable, "controller %s still hears from another process of controller %s",
			t.cfg.Name, m.Name)
	}
	if h.process != 0 {
		t.log.Warn("two processes run on copies of a member's data directory; following the one with the better claim",
			zap.String("peer", m.Name), zap.String("followed", address), zap.String("other", h.address))
	}
	t.mu.followed[id] = followedProcess{process: c.process, address: address}
	return nil
}

// hasStreamFrom reports whether a stream from a process is open.
func (t *transport) hasStreamFrom(process uint64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	for in := range t.mu.inbound {
		if process != 0 && in.process == process {
			return true
		}
	}
	return false
}

// follows reports whether messages may still be sent to a process of member id.
func (t *transport) follows(id consensus.ID, process uint64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return process == 0 || t.mu.followed[id].process == process
}

// countBatch is like follows for a batch of messages from the process, and records that the process is sending.
func (t *transport) countBatch(id consensus.ID, process uint64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	f := t.mu.followed[id]
	if process == 0 || f.process != process {
		return process == 0
	}
	f.batches++
	t.mu.followed[id] = f
	return true
}

// noteStream starts this process's seniority at its first stream.
func (t *transport) noteStream() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.mu.firstStream.IsZero() {
		t.mu.firstStream = time.Now()
	}
}
