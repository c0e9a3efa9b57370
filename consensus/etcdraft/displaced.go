package etcdraft

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"os"
	"slices"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/consensus"
	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/host/atomicfile"
	raftv1 "github.com/naradctl/naradctl-plane/proto/naradplane/raft/v1"
)

// A displaced process exchanges no Raft messages. The process keeps running only to send announcements, so that every
// member's status names the clone until an operator stops the process.

const (
	// cloneFile marks the directory of a displaced process, which would otherwise vote once the original is down.
	cloneFile = "clone"
	// cloneElections is for how many election timeouts a member reports a clone after its last announcement.
	cloneElections = 5
	// headerSource marks a relayed announcement, and holds the host:port from which the clone has connected.
	headerSource = "Naradplane-Raft-Source"
	// maxClones bounds the clones that a member remembers.
	maxClones = 32
)

var errDisplaced = errors.New("this controller is marked as a clone")

// heldError is a peer's report that another process of this member answers at an address.
type heldError struct {
	error
	address string
}

// connect opens a stream to m, and displaces this process if m follows another process that still answers.
func (t *transport) connect(ctx context.Context, m consensus.Member) (*outStream, error) {
	s, err := t.openStream(ctx, m)
	var held *heldError
	if !errors.As(err, &held) {
		return s, err
	}
	// Two peers could displace both processes at the same moment. This process therefore stops defending its claim and
	// asks again: of two processes that do so, at most one can still find the other.
	t.addYielding(1)
	defer t.addYielding(-1)
	if s, err = t.openStream(ctx, m); errors.As(err, &held) {
		t.displace(held.address)
	}
	return s, err
}

func (t *transport) addYielding(n int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.mu.yielding += n
}

// checkClone displaces a starting process if its directory is marked, or if the member still runs at its recorded
// address. A sole voter has no peer that could refuse it, and would lead immediately.
func (t *transport) checkClone(ctx context.Context, d *Driver) error {
	t.publishLogEnd(d)
	switch _, err := os.Stat(t.dir.path(cloneFile)); {
	case err == nil:
		t.displaced.Store(true)
		t.log.Error("this controller does not vote", zap.Error(t.cloneError()))
		return nil
	case !errors.Is(err, os.ErrNotExist):
		return fmt.Errorf("check for the mark of a clone: %w", err)
	}
	ms := d.members.Load()
	self := ms.members[d.id]
	address := t.recordedAddress(self)
	if address == "" || address == t.cfg.AdvertiseAddress {
		return nil
	}
	if h := t.probe(ctx, self, ms.clusterID, t.process, address); h.process != 0 && !t.ownClaim().outranks(h.claim) {
		t.displace(h.address)
	}
	return nil
}

// publishLogEnd updates this process's claim. Only the owner of the Driver may call it.
func (t *transport) publishLogEnd(d *Driver) {
	end := logEnd{d.lastTerm, d.lastIndex}
	if old := t.logEnd.Load(); *old != end {
		t.logEnd.Store(new(end))
	}
}

// displace permanently ends this process's part in Raft, because the member also runs at address.
func (t *transport) displace(address string) {
	if t.displaced.Swap(true) {
		return
	}
	t.mu.Lock()
	for in := range t.mu.inbound {
		_ = in.conn.Close() // ends its handler
	}
	t.mu.Unlock()
	err := t.markClone()
	t.log.Error("this controller does not vote, because it also runs on another copy of its data directory",
		zap.String("other", address), zap.Error(t.cloneError()))
	if err != nil {
		t.log.Error("the directory could not be marked as a clone: do not restart this controller", zap.Error(err))
	}
}

// cloneError describes the state of a displaced process, and the remedy.
func (t *transport) cloneError() error {
	return fmt.Errorf("%w of %s: stop and disable it; if it must replace the other copy, follow "+
		"docs/runbooks/cloned-host.md before you delete %s", errDisplaced, t.cfg.Name, t.dir.path(cloneFile))
}

func (t *transport) markClone() error {
	err := atomicfile.ReplaceState(t.dir.path(cloneFile), []byte(t.cloneError().Error()+"\n"))
	t.unmarked.Store(err != nil)
	return err
}

// runAnnouncements tells all members about this process while it is displaced, and retries a failed mark.
func (b *Backend) runAnnouncements() error {
	t := b.transport
	for {
		if t.displaced.Load() {
			t.announceClone(b)
		}
		if t.unmarked.Load() && t.markClone() == nil {
			t.log.Info("the directory is now marked as a clone")
		}
		if !backoff.Sleep(b.Stopping, b.cfg.electionTimeout()) {
			return nil
		}
	}
}

// announceClone sends one announcement to every known address of a member, including that of the original.
func (t *transport) announceClone(b *Backend) {
	var addresses []string
	for id := range b.driver.members.Load().members {
		addresses = append(addresses, t.candidateAddresses(id)...)
	}
	slices.Sort(addresses)
	var round sync.WaitGroup
	for _, address := range slices.Compact(addresses) {
		round.Go(func() { t.postAnnouncement(b.Stopping, address, nil) })
	}
	round.Wait()
}

// postAnnouncement announces this process, or the clone that the headers in relayed describe. It ignores failures,
// because the next round repeats the announcement.
func (t *transport) postAnnouncement(ctx context.Context, address string, relayed http.Header) {
	ctx, cancel := context.WithTimeout(ctx, 2*t.cfg.electionTimeout())
	defer cancel()
	req, err := t.request(ctx, http.MethodPost, pathClone, consensus.Member{Address: address})
	if err != nil {
		return
	}
	maps.Copy(req.Header, relayed)
	if resp, err := t.client.Do(req); err == nil {
		_ = resp.Body.Close()
	}
}

// serveClone records the announcement of a displaced process, and relays it to the leader. The clone may be unable to
// reach the leader, which may have the clone's own address, or may have joined since the copy was made.
func (t *transport) serveClone(w http.ResponseWriter, r *http.Request) {
	env, err := envelopeIn(r.Header)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	b, source := t.backend(), cmp.Or(r.Header.Get(headerSource), r.RemoteAddr)
	if b == nil || !t.noteClone(env, r.Header.Get(headerAddress), source) {
		http.Error(w, fmt.Sprintf("member %d is unknown to controller %s", env.GetFrom(), t.cfg.Name),
			http.StatusForbidden)
		return
	}
	st := b.Status()
	for _, m := range st.Members {
		if m.ID == st.Leader && m.ID != st.Self && r.Header.Get(headerSource) == "" {
			t.postAnnouncement(r.Context(), m.Address, http.Header{
				headerEnvelope: r.Header[headerEnvelope], headerAddress: r.Header[headerAddress],
				headerSource: {source},
			})
		}
	}
	w.WriteHeader(http.StatusNoContent)
}

// noteClone records an announcement. It returns false if the clone has no member's identity.
func (t *transport) noteClone(env *raftv1.Envelope, address, source string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	m, ok := t.mu.members.members[consensus.ID(env.GetFrom())]
	if !ok || env.GetClusterId() != t.mu.members.clusterID || env.GetFromStoreId() != m.StoreID {
		return false
	}
	clone := consensus.Clone{Name: m.Name, Address: address}
	clone.Source, _, _ = net.SplitHostPort(source) // stays empty if the network has no IP addresses
	if _, known := t.mu.clones[clone]; known || len(t.mu.clones) < maxClones {
		t.mu.clones[clone] = time.Now()
	}
	return true
}

// clones returns the displaced processes that still run.
func (t *transport) clones() []consensus.Clone {
	if t.displaced.Load() {
		return []consensus.Clone{{Name: t.cfg.Name, Address: t.cfg.AdvertiseAddress, Self: true}}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.mu.clones, func(_ consensus.Clone, announced time.Time) bool {
		return time.Since(announced) > cloneElections*t.cfg.electionTimeout()
	})
	return slices.SortedFunc(maps.Keys(t.mu.clones), func(a, b consensus.Clone) int {
		return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Address, b.Address), cmp.Compare(a.Source, b.Source))
	})
}
