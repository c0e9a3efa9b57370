package etcdraft

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"time"

	"go.etcd.io/raft/v3"

	"github.com/naradctl/naradctl-plane/consensus"
)

// readIndexResult is the result of a ReadIndex request: the commit index, and this member's term if it leads or zero
// otherwise.
type readIndexResult struct{ index, term uint64 }

// readIndexRequest is the ReadIndex request in flight.
type readIndexRequest struct {
	key    []byte // the request context; nil until sent
	term   uint64
	answer chan readIndexResult
}

// readRetryTicks is the timeout after which a ReadIndex request is resent, in case it was lost.
const readRetryTicks = 5

// Barrier implements consensus.Backend.
func (b *Backend) Barrier(ctx context.Context) error {
	c, err := b.questions.Ask(ctx, &b.Life, nil)
	if err != nil {
		return err
	}
	return b.awaitApplied(ctx, c.index)
}

// LeaderBarrier implements consensus.Backend.
func (b *Backend) LeaderBarrier(ctx context.Context) (uint64, error) {
	b.status.Lock()
	over := b.status.over
	b.status.Unlock()
	c, err := b.questions.Ask(ctx, &b.Life, over)
	if err != nil {
		return 0, err
	}
	if c.term == 0 {
		return 0, consensus.ErrNotLeader
	}
	return c.term, b.awaitApplied(ctx, c.index)
}

func (b *Backend) runReads() error { return b.questions.Run(&b.Life, b.read) }

// read performs one ReadIndex request.
func (b *Backend) read(ctx context.Context) (readIndexResult, error) {
	r := &readIndexRequest{answer: make(chan readIndexResult, 1)}
	if err := b.post(ctx, func() {
		b.loop.readIndex = r
		b.sendReadIndex()
	}); err != nil {
		return readIndexResult{}, err
	}
	late := time.NewTimer(readRetryTicks * b.cfg.TickInterval)
	defer late.Stop()
	select {
	case c := <-r.answer:
		return c, nil
	case <-late.C:
		return readIndexResult{}, errors.New("no member has responded")
	case <-ctx.Done():
		return readIndexResult{}, ctx.Err()
	}
}

// sendReadIndex sends the pending ReadIndex request once a leader is known. A new leader first has to apply an entry of
// its own term.
func (b *Backend) sendReadIndex() {
	r, st := b.loop.readIndex, b.driver.Status()
	leads := st.RaftState == raft.StateLeader
	if r == nil || r.key != nil || st.Lead == 0 || (leads && !b.driver.OwnTermApplied()) {
		return
	}
	if r.term = 0; leads {
		r.term = st.GetTerm()
	}
	b.loop.seq++
	for _, n := range []uint64{uint64(b.self), b.nonce, b.loop.seq} {
		r.key = binary.BigEndian.AppendUint64(r.key, n)
	}
	b.driver.rn.ReadIndex(r.key)
}

// readConfirmed handles raft's response, which means that a quorum confirmed the leader after the request was sent.
func (b *Backend) readConfirmed(rs raft.ReadState) {
	if r := b.loop.readIndex; r != nil && bytes.Equal(r.key, rs.RequestCtx) {
		r.answer <- readIndexResult{rs.Index, r.term}
		b.loop.readIndex = nil
	}
}

// awaitApplied returns when the log is applied up to index.
func (b *Backend) awaitApplied(ctx context.Context, index uint64) error {
	for {
		b.status.Lock()
		grown := b.status.grown
		b.status.Unlock()
		if b.sm.AppliedIndex() >= index {
			return nil
		}
		select {
		case <-grown:
		case <-ctx.Done():
			return ctx.Err()
		case <-b.Stopping.Done():
			return b.StopError()
		}
	}
}

// moreApplied wakes the callers of awaitApplied and sends a delayed read.
func (b *Backend) moreApplied() {
	b.status.Lock()
	close(b.status.grown)
	b.status.grown = make(chan struct{})
	b.status.Unlock()
	b.sendReadIndex()
}
