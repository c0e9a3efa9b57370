package etcdraft

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"github.com/naradctl/naradctl-plane/consensus"
	raftv1 "github.com/naradctl/naradctl-plane/proto/naradplane/raft/v1"
)

func (t *transport) handler() http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET "+pathIdentity, t.serveIdentity)
	mux.HandleFunc("GET "+pathStream, t.serveStream)
	mux.HandleFunc("POST "+pathSnapshot, t.serveSnapshot)
	mux.HandleFunc("POST "+pathClone, t.serveClone)
	return mux
}

// serveIdentity returns this member's identity and, once bootstrapped, its cluster.
func (t *transport) serveIdentity(w http.ResponseWriter, _ *http.Request) {
	boot, ok := t.reportedBootstrap()
	if !ok {
		http.Error(w, fmt.Sprintf("controller %s is still starting", t.cfg.Name), http.StatusServiceUnavailable)
		return
	}
	raw, err := proto.Marshal(&raftv1.Identity{
		Name: t.cfg.Name, StoreId: t.dir.storeID, Address: t.cfg.AdvertiseAddress,
		ClusterId: boot.GetClusterId(), Members: boot.GetMembers(),
	})
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", contentType)
	w.Header().Set(headerMembers, t.knownAddresses())
	if t.defends() {
		w.Header().Set(headerClaim, t.ownClaim().encode())
	}
	_, _ = w.Write(raw) // the peer retries
}

// reportedBootstrap returns the bootstrap record for this member's identity, which is nil in a fresh directory. A
// member that has a log but has lost the record reports only its cluster ID, and ok is false until it has read that ID.
// If it looked fresh, its wiped peers would found a second cluster.
func (t *transport) reportedBootstrap() (boot *raftv1.Bootstrap, ok bool) {
	hasLog := t.dir.hasLog() // checked first, because a starting member saves the record before it creates the log
	if boot = t.dir.bootstrap(); boot != nil || !hasLog {
		return boot, true
	}
	b := t.backend()
	if b == nil {
		return nil, false
	}
	return &raftv1.Bootstrap{ClusterId: b.ClusterID()}, true
}

// refusal is the HTTP error for a rejected envelope.
type refusal struct {
	status int
	text   string
	// holder is the value of headerHolder, if the sender is a clone.
	holder string
}

func refuse(status int, format string, args ...any) *refusal {
	return &refusal{status: status, text: fmt.Sprintf(format, args...)}
}

// check decides whether the messages in env may be passed to raft. It records the address of a sender that is not known
// yet.
func (t *transport) check(env *raftv1.Envelope, address string) (*Backend, *refusal) {
	t.mu.Lock()
	defer t.mu.Unlock()
	b := t.mu.backend
	if b == nil || t.mu.closed {
		return nil, refuse(http.StatusServiceUnavailable, "controller %s is still starting", t.cfg.Name)
	}
	ms := t.mu.members
	from := consensus.ID(env.GetFrom())
	switch {
	case env.GetClusterId() != ms.clusterID:
		return nil, refuse(http.StatusConflict,
			"controller %s belongs to cluster %s, the caller to %s; if both were just started, "+
				"initial_members differ: they must list the same names in the same order", t.cfg.Name, ms.clusterID,
			env.GetClusterId())
	case env.GetTo() != uint64(b.self):
		return nil, refuse(http.StatusConflict,
			"controller %s is member %d, not %d; check that addresses lead to the right hosts",
			t.cfg.Name, b.self, env.GetTo())
	case t.displaced.Load():
		return nil, refuse(http.StatusConflict, "this process is marked as a clone of controller %s", t.cfg.Name)
	case t.mu.rolledBack:
		return nil, refuse(http.StatusPreconditionFailed,
			"controller %s runs on an older copy of its directory and is stopping", t.cfg.Name)
	case env.GetToStoreId() != "" && env.GetToStoreId() != t.dir.storeID:
		return nil, refuse(http.StatusConflict, "controller %s has store id %s, the caller expects %s",
			t.cfg.Name, t.dir.storeID, env.GetToStoreId())
	case ms.removed[from]:
		return nil, refuse(http.StatusGone, "member %d was removed from the cluster", from)
	}
	known, ok := t.lookup(from)
	if !ok {
		// The entry that adds the sender may not have arrived yet, and may come from the sender itself. Accept a sender
		// that knows this store's ID, because only members learn the ID. Pin the first store ID seen for the sender's
		// member ID.
		if env.GetToStoreId() == "" || env.GetFromStoreId() == "" || address == "" || from == 0 {
			return nil, refuse(http.StatusForbidden, "member %d is unknown to controller %s", from, t.cfg.Name)
		}
		t.mu.book[from] = consensus.Member{
			ID: from, Name: fmt.Sprintf("member-%d", from), Address: address, StoreID: env.GetFromStoreId(),
		}
		return b, nil
	}
	if known.StoreID != env.GetFromStoreId() {
		return nil, refuse(http.StatusConflict,
			"member %d (%s) is known with store id %s, but the caller has %s: a wiped or foreign disk; remove the "+
				"member and join again", from, known.Name, known.StoreID, env.GetFromStoreId())
	}
	return b, nil
}

// checkRequest is check for the start of a request. It also decides whether this member follows the sending process.
func (t *transport) checkRequest(env *raftv1.Envelope, h http.Header) (*Backend, *refusal) {
	b, no := t.check(env, h.Get(headerAddress))
	if no != nil {
		return nil, no
	}
	return b, t.admit(consensus.ID(env.GetFrom()), claimIn(h), h.Get(headerAddress), false)
}

func (t *transport) refuseRequest(w http.ResponseWriter, env *raftv1.Envelope, r *refusal) {
	t.log.Debug("messages refused", zap.Uint64("from", env.GetFrom()), zap.String("reason", r.text))
	if r.holder != "" {
		w.Header().Set(headerHolder, r.holder)
	}
	http.Error(w, r.text, r.status)
}

// addressed checks that m has the envelope's sender and receiver. A forwarded MsgReadIndex may have another sender.
func addressed(m *raftpb.Message, env *raftv1.Envelope) error {
	if m.GetTo() != env.GetTo() || (m.GetFrom() != env.GetFrom() && m.GetType() != raftpb.MsgReadIndex) {
		return fmt.Errorf("raft message from %d to %d in an envelope from %d to %d",
			m.GetFrom(), m.GetTo(), env.GetFrom(), env.GetTo())
	}
	return nil
}

// serveSnapshot receives a streamed snapshot as a whole, checks it, and only then steps its message.
func (t *transport) serveSnapshot(w http.ResponseWriter, r *http.Request) {
	stream := &deadlineReader{r: r.Body, rc: http.NewResponseController(w)}
	body := bufio.NewReaderSize(stream, snapshotChunk)
	header, err := readSnapshotHeader(body)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	env := header.GetEnvelope()
	b, no := t.checkRequest(env, r.Header)
	if no != nil {
		t.refuseRequest(w, env, no)
		return
	}
	m := &raftpb.Message{}
	if ms := env.GetMessages(); len(ms) != 1 || proto.Unmarshal(ms[0], m) != nil || addressed(m, env) != nil ||
		m.GetType() != raftpb.MsgSnap {
		http.Error(w, "a snapshot requires exactly one snapshot message", http.StatusBadRequest)
		return
	}
	meta := m.GetSnapshot().GetMetadata()
	if err := t.spool.receive(meta, body); err != nil {
		status := http.StatusInternalServerError
		if errors.Is(err, errSpoolBusy) {
			status = http.StatusTooManyRequests
		}
		t.log.Warn("snapshot not received; it will be sent again", zap.Uint64("from", env.GetFrom()), zap.Error(err))
		http.Error(w, err.Error(), status)
		return
	}
	stream.end()
	if err := t.stepSnapshot(r.Context(), b, m); err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	w.WriteHeader(http.StatusNoContent)
}

// deadlineReader fails a stalled read, because the sender may have vanished without closing the connection.
type deadlineReader struct {
	r  io.Reader
	rc *http.ResponseController
}

func (d *deadlineReader) Read(p []byte) (int, error) {
	// If the server does not support deadlines, TCP keep-alive ends the connection instead.
	_ = d.rc.SetReadDeadline(time.Now().Add(snapshotStall))
	return d.r.Read(p)
}

func (d *deadlineReader) end() { _ = d.rc.SetReadDeadline(time.Time{}) }

// stepSnapshot passes a received snapshot to raft, and discards the data if raft ignores it.
func (t *transport) stepSnapshot(ctx context.Context, b *Backend, m *raftpb.Message) error {
	err := b.post(ctx, func() {
		b.loop.lastHeard[m.GetFrom()] = b.loop.ticks
		before := b.driver.snapshotIndex.Load()
		if err := b.driver.Step(m); err != nil {
			b.log.Warn("snapshot message ignored", zap.Error(err))
		}
		b.process()
		if b.driver.snapshotIndex.Load() == before {
			t.spool.discard()
		}
	})
	if err != nil {
		t.spool.discard()
	}
	return err
}
