package etcdraft

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"go.etcd.io/raft/v3/raftpb"
	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/consensus"
	"github.com/naradctl/naradctl-plane/internal/backoff"
)

const (
	// peerQueue bounds messages that wait for one peer. When full, new ones are dropped: raft repeats them.
	peerQueue = 1024
	// peerBatchBytes is where a batch stops taking further messages.
	peerBatchBytes = 2 << 20
	// complainEvery is the minimum interval between warnings about an unreachable peer.
	complainEvery = 10 * time.Second
)

// peer sends messages to one member over a single stream, in order and without waiting for responses. Messages that
// arrive while a batch is being written form the next batch.
type peer struct {
	t      *transport
	member consensus.Member
	queue  chan *raftpb.Message
	ctx    context.Context
	cancel context.CancelFunc

	// Owned by the run goroutine.
	stream     *outStream // nil while there is none
	frames     []byte
	turn       int // index of the candidate address to try next
	failing    bool
	complained time.Time
}

func newPeer(t *transport, m consensus.Member) *peer {
	p := &peer{t: t, member: m, queue: make(chan *raftpb.Message, peerQueue)}
	p.ctx, p.cancel = context.WithCancel(t.ctx)
	return p
}

// offer queues m without blocking. A nil m is a ping, which only makes the peer check this member's envelope.
func (p *peer) offer(m *raftpb.Message) bool {
	select {
	case p.queue <- m:
		return true
	default:
		return m == nil
	}
}

func (p *peer) run() {
	defer p.cancel()
	defer p.drop()
	for {
		// A nil channel disables its select case.
		var ended chan struct{}
		if p.stream != nil {
			ended = p.stream.ended
		}
		select {
		case <-p.ctx.Done():
			return
		case <-ended:
			err := p.stream.err()
			p.drop()
			p.noteSendResult(err)
		case m := <-p.queue:
			err := p.send(m)
			if p.ctx.Err() != nil {
				return
			}
			p.noteSendResult(err)
		}
	}
}

// send writes first and any other queued messages, opening a stream if necessary.
func (p *peer) send(first *raftpb.Message) error {
	if p.t.displaced.Load() {
		p.drop()
		return errDisplaced
	}
	if p.stream != nil && !p.t.follows(p.member.ID, p.stream.process) {
		p.drop()
	}
	if p.stream == nil {
		places := p.t.candidateAddresses(p.member.ID)
		if len(places) == 0 {
			return errors.New("its only known address is this member's own")
		}
		m := p.member
		m.Address = places[p.turn%len(places)]
		s, err := p.t.connect(p.ctx, m)
		if err != nil {
			p.turn++
			return fmt.Errorf("at %s: %w", m.Address, err)
		}
		p.turn, p.stream = 0, s
		p.t.foundAt(m.ID, m.Address)
		if p.t.displaced.Load() { // by another peer, while this stream was opening
			p.drop()
			return errDisplaced
		}
	}
	n, err := p.collect(first)
	if err == nil {
		err = p.stream.write(p.frames, n)
	}
	if err != nil {
		p.drop()
	}
	return err
}

// drop closes the stream, so that the next send reconnects.
func (p *peer) drop() {
	if p.stream != nil {
		p.stream.close()
		p.stream = nil
	}
}

// collect encodes first and any other queued messages into p.frames.
func (p *peer) collect(first *raftpb.Message) (n int, err error) {
	if cap(p.frames) > peerBatchBytes {
		p.frames = nil // a rare large batch does not pin its memory
	}
	p.frames = p.frames[:0]
	for m := first; ; {
		if p.frames, err = appendFrame(p.frames, m); err != nil {
			return n, err
		}
		if n++; len(p.frames) >= peerBatchBytes {
			return n, nil
		}
		select {
		case m = <-p.queue:
		default:
			return n, nil
		}
	}
}

// checkResponse converts a peer's HTTP response to an error. It notifies the loop if the peer reports that this member
// was removed, or that the peer itself is rolled back.
func (t *transport) checkResponse(m consensus.Member, resp *http.Response) error {
	text, err := io.ReadAll(io.LimitReader(resp.Body, 4<<10))
	err = errors.Join(err, resp.Body.Close())
	if resp.StatusCode < 300 {
		return err
	}
	b := t.backend()
	switch resp.StatusCode {
	case http.StatusGone:
		_ = b.post(t.ctx, func() { b.toldRemoved(m.ID) })
	case http.StatusPreconditionFailed:
		_ = b.post(t.ctx, func() { b.loop.outdated[uint64(m.ID)] = true })
	}
	err = fmt.Errorf("refused by peer: %s: %s", resp.Status, strings.TrimSpace(string(text)))
	if address := resp.Header.Get(headerHolder); address != "" && resp.StatusCode == http.StatusLocked {
		return &heldError{err, address}
	}
	return err
}

// noteSendResult logs changes in the peer's reachability. After a failure it waits one tick and drops the queued
// messages, which are stale.
func (p *peer) noteSendResult(err error) {
	if err == nil {
		if p.failing {
			p.failing = false
			p.complained = time.Time{}
			p.t.log.Info("peer is reachable again", zap.String("peer", p.member.Name))
		}
		return
	}
	p.failing = true
	if time.Since(p.complained) > complainEvery && !p.t.displaced.Load() {
		p.complained = time.Now()
		p.t.log.Warn("peer is unreachable; retrying", zap.String("peer", p.member.Name), zap.Error(err))
	}
	p.t.unreachable(p.member.ID)
	p.t.locateMembers()
	backoff.Sleep(p.ctx, p.t.cfg.TickInterval)
	for {
		select {
		case <-p.queue:
		default:
			return
		}
	}
}
