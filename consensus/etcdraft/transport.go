package etcdraft

import (
	"context"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/url"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/consensus"
	raftv1 "github.com/naradctl/naradctl-plane/proto/naradplane/raft/v1"
)

const (
	pathStream   = "/raft/v1/stream"
	pathSnapshot = "/raft/v1/snapshot"
	pathIdentity = "/raft/v1/identity"
	pathClone    = "/raft/v1/clone"
	// headerAddress carries the sender's address, for a receiver that does not know the sender yet.
	headerAddress = "Naradplane-Raft-Address"
	contentType   = "application/x-protobuf"
)

// transport carries raft messages between members, with one queue and one stream per peer. It never blocks the loop. It
// may drop messages, and reports that to raft.
type transport struct {
	cfg    Config
	dir    *dataDir
	log    *zap.Logger
	client *http.Client
	spool  *spool

	// process and logEnd are parts of this process's claim.
	process uint64
	logEnd  atomic.Pointer[logEnd]
	// displaced is set once this process is known to be a clone. unmarked is set while writing cloneFile fails.
	displaced, unmarked atomic.Bool

	ctx    context.Context
	cancel context.CancelFunc
	wg     sync.WaitGroup

	mu struct {
		sync.Mutex
		closed     bool
		rolledBack bool // this member's data directory was rolled back
		backend    *Backend
		members    *membership
		// book holds peers that may not be in members yet. Entries come from the bootstrap record and from inbound
		// connections.
		book map[consensus.ID]consensus.Member
		// moved holds the last working address of members that have changed address. announced holds the addresses that
		// members report for themselves.
		moved, announced map[consensus.ID]string
		peers            map[consensus.ID]*peer
		snapshots        map[consensus.ID]bool
		inbound          map[*inbound]bool
		// hints holds the answers of the latest locateMembers, which is running if locating is set.
		hints    []url.Values
		locating bool
		followed map[consensus.ID]followedProcess
		// firstStream is when this process first had a stream with a peer. yielding counts the refusals as a clone that
		// are being confirmed.
		firstStream time.Time
		yielding    int
		// clones holds the time of each displaced process's last announcement.
		clones map[consensus.Clone]time.Time
	}
}

func newTransport(cfg Config, dir *dataDir, log *zap.Logger) *transport {
	t := &transport{cfg: cfg, dir: dir, log: log.Named("raft-transport"), spool: &spool{path: dir.path(spoolFile)}}
	// Redirects are never part of this protocol.
	t.client = &http.Client{Transport: cfg.RoundTripper, CheckRedirect: func(*http.Request, []*http.Request) error {
		return http.ErrUseLastResponse
	}}
	t.ctx, t.cancel = context.WithCancel(context.Background())
	t.mu.members = emptyMembership("")
	t.mu.book = map[consensus.ID]consensus.Member{}
	t.mu.moved, t.mu.announced = map[consensus.ID]string{}, map[consensus.ID]string{}
	t.mu.peers = map[consensus.ID]*peer{}
	t.mu.snapshots = map[consensus.ID]bool{}
	t.mu.inbound = map[*inbound]bool{}
	t.mu.followed, t.mu.clones = map[consensus.ID]followedProcess{}, map[consensus.Clone]time.Time{}
	t.process = rand.Uint64() | 1 // never zero
	t.logEnd.Store(&logEnd{})
	return t
}

// attach opens the transport for a running member.
func (t *transport) attach(b *Backend) {
	boot := t.dir.bootstrap()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.mu.backend = b
	t.mu.members = b.driver.members.Load()
	for id := range t.mu.members.members {
		if t.cfg.Locate != nil && id != b.self {
			t.mu.moved[id] = t.cfg.Locate(id)
		}
	}
	for _, p := range boot.GetMembers() {
		m := memberFromProto(p)
		if !t.mu.members.removed[m.ID] && m.ID != b.self {
			t.mu.book[m.ID] = m
		}
	}
}

func (t *transport) close() {
	t.mu.Lock()
	t.mu.closed = true
	for in := range t.mu.inbound {
		_ = in.conn.Close() // ends its handler
	}
	t.mu.Unlock()
	t.cancel()
	t.wg.Wait()
	t.client.CloseIdleConnections()
	t.spool.discard()
}

// membersChanged takes over a new configuration. Queues to members that left are closed.
func (t *transport) membersChanged(ms *membership) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.mu.members = ms
	for id := range ms.removed {
		delete(t.mu.book, id)
		delete(t.mu.moved, id)
		delete(t.mu.announced, id)
		delete(t.mu.followed, id)
	}
	for id, p := range t.mu.peers {
		// Drop a peer whose provisional record differs from the log's, so that it is redialled.
		if m, ok := t.lookup(id); ms.removed[id] || (ok && !sameMember(m, p.member)) {
			p.cancel()
			delete(t.mu.peers, id)
		}
	}
}

// lookup finds a member's record, with its present address. Callers hold t.mu.
func (t *transport) lookup(id consensus.ID) (consensus.Member, bool) {
	m, ok := t.mu.members.members[id]
	if !ok {
		m, ok = t.mu.book[id]
	}
	m.Address = t.address(m)
	return m, ok
}

// send queues messages without blocking. If a peer's queue is full, send drops the message and reports the peer as
// unreachable. The report calls raft directly, so only the raft loop may call send.
func (t *transport) send(ms []*raftpb.Message) {
	for _, m := range ms {
		id := consensus.ID(m.GetTo())
		if m.GetType() == raftpb.MsgSnap {
			t.sendSnapshot(id, m)
			continue
		}
		if p := t.peer(id); p == nil || !p.offer(m) {
			t.backend().driver.rn.ReportUnreachable(uint64(id))
		}
	}
}

// ping makes every known peer check whether this member still belongs to the cluster.
func (t *transport) ping() {
	t.mu.Lock()
	known := slices.AppendSeq(slices.Collect(maps.Keys(t.mu.members.members)), maps.Keys(t.mu.book))
	self := t.mu.backend.self
	t.mu.Unlock()
	for _, id := range known {
		if id == self {
			continue
		}
		if p := t.peer(id); p != nil {
			p.offer(nil)
		}
	}
}

// peer returns the queue to a member, made when it is first needed; nil when its address is unknown.
func (t *transport) peer(id consensus.ID) *peer {
	t.mu.Lock()
	defer t.mu.Unlock()
	if p, ok := t.mu.peers[id]; ok {
		return p
	}
	m, ok := t.lookup(id)
	if !ok || t.mu.closed || m.Address == "" || t.mu.members.removed[id] {
		return nil
	}
	p := newPeer(t, m)
	t.mu.peers[id] = p
	t.wg.Go(p.run)
	return p
}

func (t *transport) backend() *Backend {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.mu.backend
}

// unreachable tells raft that messages to id were lost.
func (t *transport) unreachable(id consensus.ID) {
	b := t.backend()
	// Do not block: a lost report only delays a probe.
	select {
	case b.inbox <- func() { b.driver.rn.ReportUnreachable(uint64(id)) }:
	default:
	}
}

func (t *transport) url(address, path string) string { return t.cfg.Scheme + "://" + address + path }

// envelope addresses messages to m.
func (t *transport) envelope(b *Backend, m consensus.Member) *raftv1.Envelope {
	return &raftv1.Envelope{
		ClusterId: b.ClusterID(), From: uint64(b.self), To: uint64(m.ID), FromStoreId: t.dir.storeID,
		ToStoreId: m.StoreID,
	}
}
