package etcdraft_test

import (
	"bytes"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/naradctl/naradctl-plane/consensus"
	"github.com/naradctl/naradctl-plane/consensus/consensustest"
	raftv1 "github.com/naradctl/naradctl-plane/proto/naradplane/raft/v1"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// Messages of another cluster, for another member or store, from a store that is not known under its id, or
// from a removed member are refused with a reason, and never stepped.
func TestEnvelopeOfStrangersIsRefused(t *testing.T) {
	c := running(t, 3)
	l := consensustest.Leader(t, c)
	gone, peer := (l+1)%3, (l+2)%3
	to := c.hosts[l]
	good, left := c.envelope(peer, l), c.envelope(gone, l)
	c.Isolate(gone, true)
	must.OK(t, to.backend.Remove(consensustest.Context(t), consensus.ID(gone+1)))
	cases := []struct {
		name   string
		edit   func(*raftv1.Envelope)
		status int
		text   string
	}{
		{"cluster", func(e *raftv1.Envelope) { e.ClusterId = "other" }, http.StatusConflict, "belongs to cluster"},
		{"receiver", func(e *raftv1.Envelope) { e.To = 9 }, http.StatusConflict, "addresses"},
		{"receiver's store", func(e *raftv1.Envelope) { e.ToStoreId = "other" }, http.StatusConflict, "store id"},
		{"sender's store", func(e *raftv1.Envelope) { e.FromStoreId = "other" }, http.StatusConflict,
			"wiped or foreign disk"},
		{"removed sender", func(e *raftv1.Envelope) { e.From, e.FromStoreId = left.From, left.FromStoreId },
			http.StatusGone, "removed"},
		{"unknown sender", func(e *raftv1.Envelope) { e.From, e.ToStoreId = 77, "" }, http.StatusForbidden, "unknown"},
	}
	for _, k := range cases {
		env := proto.Clone(good).(*raftv1.Envelope)
		k.edit(env)
		resp, err := c.hosts[peer].rt.RoundTrip(streamRequest(t, to.address, env))
		must.OK(t, err)
		text, err := io.ReadAll(resp.Body)
		must.OK(t, errors.Join(err, resp.Body.Close()))
		if resp.StatusCode != k.status || !strings.Contains(string(text), k.text) {
			t.Errorf("%s: %s %q; want %d with %q", k.name, resp.Status, text, k.status, k.text)
		}
	}
	consensustest.Propose(t, c, "x", l, peer)
}

// envelope returns the envelope from one initial member to another.
func (c *cluster) envelope(from, to int) *raftv1.Envelope {
	return &raftv1.Envelope{
		ClusterId: c.hosts[to].backend.ClusterID(), From: uint64(from + 1), To: uint64(to + 1),
		FromStoreId: c.Backend(from).Status().Members[from].StoreID,
		ToStoreId:   c.Backend(to).Status().Members[to].StoreID,
	}
}

// streamRequest asks for a stream as a member does.
func streamRequest(t *testing.T, address string, env *raftv1.Envelope) *http.Request {
	t.Helper()
	req, err := http.NewRequestWithContext(consensustest.Context(t), http.MethodGet,
		"http://"+address+"/raft/v1/stream", nil)
	must.OK(t, err)
	raw, err := proto.Marshal(env)
	must.OK(t, err)
	req.Header.Set("Connection", "Upgrade")
	req.Header.Set("Upgrade", "naradplane-raft/1")
	req.Header.Set("Naradplane-Raft-Envelope", base64.StdEncoding.EncodeToString(raw))
	return req
}

// The receiver acknowledges valid frames. It closes the stream, without delivering more, if the sender is removed or a
// frame is malformed or misaddressed.
func TestStreamOfAMemberThatLeftEnds(t *testing.T) {
	frame := func(from, to, term uint64) []byte {
		raw, err := proto.Marshal(&raftpb.Message{
			Type: raftpb.MsgHeartbeatResp.Enum(), From: new(from), To: new(to), Term: new(term),
		})
		must.OK(t, err)
		return append(binary.BigEndian.AppendUint32(nil, uint32(len(raw))), raw...)
	}
	c := running(t, 3)
	l := consensustest.Leader(t, c)
	to, gone, peer := c.hosts[l], (l+1)%3, (l+2)%3
	open := func(from int) io.ReadWriteCloser {
		t.Helper()
		resp, err := c.hosts[peer].rt.RoundTrip(streamRequest(t, to.address, c.envelope(from, l)))
		must.OK(t, err)
		conn, ok := resp.Body.(io.ReadWriteCloser)
		if resp.StatusCode != http.StatusSwitchingProtocols || !ok {
			t.Fatalf("a member's stream is answered with %s", resp.Status)
		}
		t.Cleanup(func() { _ = conn.Close() })
		return conn
	}
	send := func(conn io.Writer, frames ...[]byte) {
		t.Helper()
		if _, err := conn.Write(bytes.Join(frames, nil)); err != nil {
			t.Fatal(err)
		}
	}
	ends := func(what string, conn io.Reader) {
		t.Helper()
		if n, err := io.ReadFull(conn, make([]byte, 8)); err == nil || n > 0 {
			t.Errorf("%s: the stream counts, or goes on", what)
		}
	}
	term := to.backend.Status().Term
	good := frame(uint64(gone+1), uint64(l+1), term)
	member := open(gone)
	send(member, good, good, []byte{0, 0, 0, 0})
	var counted [8]byte
	if _, err := io.ReadFull(member, counted[:]); err != nil || binary.BigEndian.Uint64(counted[:]) != 3 {
		t.Fatalf("counted %v, error %v; want 3", counted, err)
	}
	for what, bad := range map[string][]byte{
		"another sender":   frame(uint64(peer+1), uint64(l+1), term+100),
		"another receiver": frame(uint64(gone+1), uint64(gone+1), term+100),
		"no message":       {0, 0, 0, 2, 0xff, 0xff},
		"too long":         {0xff, 0xff, 0xff, 0xff},
	} {
		conn := open(gone)
		send(conn, bad)
		ends(what, conn)
	}
	must.OK(t, to.backend.Remove(consensustest.Context(t), consensus.ID(gone+1)))
	send(member, frame(uint64(gone+1), uint64(l+1), term+100))
	ends("removed sender", member)
	consensustest.Propose(t, c, "x", l, peer)
	if got := to.backend.Status().Term; got >= term+100 {
		t.Fatalf("a message was stepped that must not be: the term is %d", got)
	}
}

// If the network silently drops packets, the sender notices within an election timeout and reconnects.
func TestSilentStreamIsReplaced(t *testing.T) {
	c := running(t, 3)
	l := consensustest.Leader(t, c)
	f, other := (l+1)%3, (l+2)%3
	consensustest.Propose(t, c, "before", 0, 1, 2)
	c.net.Deafen(c.hosts[f].address, true)
	dials := c.net.Dialled(c.hosts[f].address)
	consensustest.Propose(t, c, "during", l, other)
	consensustest.Eventually(t, "the silent streams are replaced", func() bool {
		return c.net.Dialled(c.hosts[f].address) > dials
	})
	c.net.Deafen(c.hosts[f].address, false)
	consensustest.Propose(t, c, "after", 0, 1, 2)
	consensustest.Alike(t, c, 0, 1, 2)
}
