package etcdraft

import (
	"bufio"
	"context"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"

	"github.com/naradctl/naradctl-plane/consensus"
	raftv1 "github.com/naradctl/naradctl-plane/proto/naradplane/raft/v1"
)

// A stream is an upgraded HTTP connection that carries messages to one member, in order and without waiting for
// responses. The upgrade request has the envelope in a header. The receiver checks it before upgrading and again for
// every batch.
//
// The sender writes frames: a 4-byte big-endian length followed by a message. An empty frame only triggers the envelope
// check. The receiver periodically acknowledges the total number of frames that it has delivered, as 8 big-endian
// bytes. If no acknowledgement arrives within an election timeout, the sender treats the outstanding frames as lost.
const (
	streamProtocol = "naradplane-raft/1"
	headerEnvelope = "Naradplane-Raft-Envelope"
	// maxFrameBytes bounds what a receiver reads of one message; a single entry may exceed
	// DriverConfig.MaxMessageBytes.
	maxFrameBytes = 128 << 20
	streamBuffer  = 64 << 10
)

// outStream is the sender's end. write is called by one goroutine.
type outStream struct {
	conn    io.ReadWriteCloser
	cancel  context.CancelFunc
	timeout time.Duration
	// process identifies the receiving process. It is zero for an older release.
	process uint64
	// ended is closed when the stream has ended. mu.err then holds the cause.
	ended chan struct{}

	mu struct {
		sync.Mutex
		sent, counted uint64
		// silence fires if outstanding frames are not acknowledged in time.
		silence *time.Timer
		err     error
	}
}

var errSilent = errors.New("the peer accepts no messages")

// request returns a request to m without a body, whose headers identify this member and its process.
func (t *transport) request(ctx context.Context, method, path string, m consensus.Member) (*http.Request, error) {
	raw, err := proto.Marshal(t.envelope(t.backend(), m))
	if err != nil {
		return nil, fmt.Errorf("encode the envelope: %w", err)
	}
	req, err := http.NewRequestWithContext(ctx, method, t.url(m.Address, path), nil)
	if err != nil {
		return nil, err
	}
	req.Header.Set(headerEnvelope, base64.StdEncoding.EncodeToString(raw))
	req.Header.Set(headerAddress, t.cfg.AdvertiseAddress)
	req.Header.Set(headerClaim, t.ownClaim().encode())
	return req, nil
}

// envelopeIn decodes the envelope in a request's header.
func envelopeIn(h http.Header) (*raftv1.Envelope, error) {
	raw, err := base64.StdEncoding.DecodeString(h.Get(headerEnvelope))
	if err != nil {
		return nil, err
	}
	env := &raftv1.Envelope{}
	return env, proto.Unmarshal(raw, env)
}

// openStream opens a stream to a member. checkResponse interprets a refusal.
func (t *transport) openStream(ctx context.Context, m consensus.Member) (*outStream, error) {
	ctx, cancel := context.WithCancel(ctx)
	limit := time.AfterFunc(t.cfg.electionTimeout(), cancel)
	req, err := t.request(ctx, http.MethodGet, pathStream, m)
	if err != nil {
		cancel()
		return nil, fmt.Errorf("open a stream: %w", err)
	}
	req.Header.Set("Connection", "Upgrade")
	req.Header.Set("Upgrade", streamProtocol)
	resp, err := t.client.Do(req)
	if err != nil {
		cancel()
		return nil, err
	}
	conn, ok := resp.Body.(io.ReadWriteCloser)
	if resp.StatusCode != http.StatusSwitchingProtocols || !ok {
		err := t.checkResponse(m, resp)
		cancel()
		if err == nil {
			err = fmt.Errorf("refused by peer: it answers a stream with %s", resp.Status)
		}
		return nil, err
	}
	if !limit.Stop() {
		cancel()
		return nil, errors.Join(ctx.Err(), conn.Close())
	}
	receiver := claimIn(resp.Header)
	if no := t.admit(m.ID, receiver, m.Address, true); no != nil {
		cancel()
		return nil, errors.Join(errors.New(no.text), conn.Close())
	}
	t.noteStream()
	s := &outStream{
		conn: conn, cancel: cancel, timeout: t.cfg.electionTimeout(), process: receiver.process,
		ended: make(chan struct{}),
	}
	s.mu.silence = time.AfterFunc(time.Hour, func() { s.fail(errSilent) })
	s.mu.silence.Stop()
	t.wg.Go(s.count)
	return s, nil
}

// fail closes the stream. Only the first error counts.
func (s *outStream) fail(err error) {
	s.mu.Lock()
	if s.mu.err == nil {
		s.mu.err = err
	}
	s.mu.silence.Stop()
	s.mu.Unlock()
	_ = s.conn.Close() // unacknowledged frames are lost either way
	s.cancel()
}

// close ends the stream and waits for its goroutine.
func (s *outStream) close() {
	s.fail(context.Canceled)
	<-s.ended
}

func (s *outStream) err() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.mu.err
}

// count reads the receiver's acknowledgements until the stream ends.
func (s *outStream) count() {
	defer close(s.ended)
	var b [8]byte
	for {
		if _, err := io.ReadFull(s.conn, b[:]); err != nil {
			s.fail(fmt.Errorf("the stream ended: %w", err))
			return
		}
		s.mu.Lock()
		s.mu.counted = binary.BigEndian.Uint64(b[:])
		switch {
		case s.mu.err != nil:
		case s.mu.counted == s.mu.sent:
			s.mu.silence.Stop()
		default:
			s.mu.silence.Reset(s.timeout)
		}
		s.mu.Unlock()
	}
}

// write sends n frames. After an error, any unacknowledged frame may be lost.
func (s *outStream) write(frames []byte, n int) error {
	s.mu.Lock()
	if s.mu.err == nil && s.mu.sent == s.mu.counted {
		s.mu.silence.Reset(s.timeout)
	}
	s.mu.sent += uint64(n)
	s.mu.Unlock()
	if _, err := s.conn.Write(frames); err != nil {
		s.fail(err)
		return s.err()
	}
	return nil
}

// appendFrame appends m as a frame; nil is the empty one.
func appendFrame(b []byte, m *raftpb.Message) ([]byte, error) {
	at := len(b)
	b = append(b, 0, 0, 0, 0)
	if m == nil {
		return b, nil
	}
	b, err := proto.MarshalOptions{}.MarshalAppend(b, m)
	if err != nil {
		return nil, fmt.Errorf("encode a raft message: %w", err)
	}
	binary.BigEndian.PutUint32(b[at:], uint32(len(b)-at-4))
	return b, nil
}

// serveStream checks the envelope, upgrades the connection and delivers messages until either side closes it.
func (t *transport) serveStream(w http.ResponseWriter, r *http.Request) {
	env, err := envelopeIn(r.Header)
	if err != nil || r.Header.Get("Upgrade") != streamProtocol {
		http.Error(w, fmt.Sprintf("this path requires streams of %s with an envelope: %v", streamProtocol, err),
			http.StatusBadRequest)
		return
	}
	b, no := t.checkRequest(env, r.Header)
	if no != nil {
		t.refuseRequest(w, env, no)
		return
	}
	t.noteAnnounced(consensus.ID(env.GetFrom()), r.Header.Get(headerAddress))
	conn, rw, err := http.NewResponseController(w).Hijack()
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	in := &inbound{conn: conn, process: claimIn(r.Header).process}
	if !t.keep(in) {
		_ = conn.Close()
		return
	}
	defer t.release(in)
	err = conn.SetDeadline(time.Time{})
	if err == nil {
		_, err = fmt.Fprintf(conn,
			"HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: %s\r\n%s: %s\r\n\r\n",
			streamProtocol, headerClaim, t.ownClaim().encode())
	}
	if err == nil {
		err = t.receive(b, in, rw.Reader, env, r.Header.Get(headerAddress))
	}
	t.log.Debug("a stream ended", zap.Uint64("from", env.GetFrom()), zap.Error(err))
}

// receive delivers a stream's messages until the stream ends or its envelope fails the check.
func (t *transport) receive(b *Backend, in *inbound, from *bufio.Reader, env *raftv1.Envelope, address string) error {
	done := make(chan struct{})
	var reporting sync.WaitGroup
	reporting.Go(func() { in.report(t.cfg.TickInterval, done) })
	defer reporting.Wait()
	defer close(done)
	r := bufio.NewReaderSize(from, streamBuffer)
	for {
		ms, n, err := readFrames(r)
		if err != nil {
			return err
		}
		// The membership may have changed since the stream was opened.
		if _, no := t.check(env, address); no != nil {
			return errors.New(no.text) // the sender gets the reason when it reconnects
		}
		if !t.countBatch(consensus.ID(env.GetFrom()), in.process) {
			return errors.New("another process has replaced the sender")
		}
		t.noteStream()
		for _, m := range ms {
			if err := addressed(m, env); err != nil {
				return err
			}
		}
		if len(ms) > 0 {
			if err := b.received(t.ctx, consensus.ID(env.GetFrom()), ms); err != nil {
				return err
			}
		}
		in.mu.Lock()
		in.mu.taken += uint64(n)
		in.mu.Unlock()
	}
}

// keep registers an inbound stream so that close can end it. It returns false if the transport is closed.
func (t *transport) keep(in *inbound) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.mu.closed {
		return false
	}
	t.mu.inbound[in] = true
	t.wg.Add(1)
	return true
}

func (t *transport) release(in *inbound) {
	_ = in.conn.Close() // the sender sees it
	t.mu.Lock()
	delete(t.mu.inbound, in)
	t.mu.Unlock()
	t.wg.Done()
}

// inbound is a receiver's end.
type inbound struct {
	conn io.ReadWriteCloser
	// process identifies the sending process. It is zero for an older release.
	process uint64
	mu      struct {
		sync.Mutex
		taken uint64
	}
}

// report acknowledges delivered frames, at most once per interval, until done is closed.
func (in *inbound) report(every time.Duration, done <-chan struct{}) {
	tick := time.NewTicker(every)
	defer tick.Stop()
	var said uint64
	for {
		select {
		case <-done:
			return
		case <-tick.C:
		}
		in.mu.Lock()
		taken := in.mu.taken
		in.mu.Unlock()
		if taken == said {
			continue
		}
		said = taken
		if _, err := in.conn.Write(binary.BigEndian.AppendUint64(nil, taken)); err != nil {
			_ = in.conn.Close() // ends the reading
			return
		}
	}
}

// readFrames waits for a frame, and also reads a batch of frames that are already buffered. n includes empty frames,
// which carry no message.
func readFrames(r *bufio.Reader) (ms []*raftpb.Message, n int, err error) {
	for size := 0; n == 0 || (r.Buffered() > 0 && size < peerBatchBytes); n++ {
		var head [4]byte
		if _, err := io.ReadFull(r, head[:]); err != nil {
			return nil, n, err
		}
		length := int(binary.BigEndian.Uint32(head[:]))
		if length > maxFrameBytes {
			return nil, n, fmt.Errorf("a frame of %d bytes is too long", length)
		}
		if length == 0 {
			continue
		}
		b := make([]byte, length)
		if _, err := io.ReadFull(r, b); err != nil {
			return nil, n, err
		}
		m := &raftpb.Message{}
		if err := proto.Unmarshal(b, m); err != nil {
			return nil, n, fmt.Errorf("decode a raft message: %w", err)
		}
		ms, size = append(ms, m), size+length
	}
	return ms, n, nil
}
