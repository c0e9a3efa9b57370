package backend

import (
	"cmp"
	"context"
	"fmt"
	"sync"

	"github.com/naradctl/naradctl-plane/consensus"
)

// maxProposals bounds proposals in flight on one member.
const maxProposals = 4096

// Proposals are a member's that are not answered yet. K tells one entry of the log from all others.
//
// A proposal is answered "never applied" only when it can't be: nobody took it, the log refused it, or an entry of a
// later term was applied while it was not. Everything else is consensus.ErrOutcomeUnknown.
type Proposals[K comparable] struct {
	// Offered are the commands that nobody has taken yet. Their callers stand behind them, so none is left when who
	// takes them ends.
	Offered chan *Proposal[K]

	mu          sync.Mutex
	open, limit int
	// expected are those whose entries may be in the log.
	expected map[K]*Proposal[K]
	// term is the last applied entry's. Terms never fall along the log.
	term uint64
}

// Proposal is a command, and who waits for what becomes of it.
type Proposal[K comparable] struct {
	Command []byte
	entry   K
	term    uint64
	answer  chan answer
}

type answer struct {
	result any
	index  uint64
	err    error
}

// NewProposals returns none.
func NewProposals[K comparable]() *Proposals[K] {
	return &Proposals[K]{Offered: make(chan *Proposal[K]), expected: map[K]*Proposal[K]{}}
}

// WithLimit sets the maximum number of proposals in flight; zero selects the default. Call it before any proposal.
func (ps *Proposals[K]) WithLimit(n int) *Proposals[K] {
	ps.limit = n
	return ps
}

// Propose offers a command and waits for what becomes of it. ErrNotLeader when over is done and nobody has taken it.
func (ps *Proposals[K]) Propose(
	ctx context.Context, l *Life, over <-chan struct{}, command []byte,
) (result any, index uint64, err error) {
	return ps.Await(ctx, l, func(p *Proposal[K]) error {
		p.Command = command
		select {
		case ps.Offered <- p:
			return nil
		case <-over:
			return consensus.ErrNotLeader
		case <-ctx.Done():
			return unknown(ctx.Err())
		case <-l.Stopping.Done():
			return l.StopError()
		}
	})
}

// Await has hand give a proposal to who will answer it, and waits for that.
func (ps *Proposals[K]) Await(
	ctx context.Context, l *Life, hand func(*Proposal[K]) error,
) (result any, index uint64, err error) {
	if l.Stopping.Err() != nil {
		return nil, 0, l.StopError()
	}
	p := &Proposal[K]{answer: make(chan answer, 1)}
	if err := ps.add(); err != nil {
		return nil, 0, err
	}
	defer ps.drop(p)
	if err := hand(p); err != nil {
		return nil, 0, err
	}
	select {
	case a := <-p.answer:
		return a.result, a.index, a.err
	case <-ctx.Done():
		return nil, 0, unknown(ctx.Err())
	case <-l.done:
	}
	select {
	case a := <-p.answer:
		return a.result, a.index, a.err
	default:
		return nil, 0, unknown(l.StopError())
	}
}

func unknown(err error) error { return fmt.Errorf("%w: %w", consensus.ErrOutcomeUnknown, err) }

func (ps *Proposals[K]) add() error {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if ps.open >= cmp.Or(ps.limit, maxProposals) {
		return consensus.ErrBusy
	}
	ps.open++
	return nil
}

func (ps *Proposals[K]) drop(p *Proposal[K]) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	ps.open--
	if ps.expected[p.entry] == p {
		delete(ps.expected, p.entry)
	}
}

// Expect says which entry p will be, before that can be in the log.
func (ps *Proposals[K]) Expect(p *Proposal[K], entry K, term uint64) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if term < ps.term { // who leads has not heard yet that he does not
		p.Settle(consensus.ErrNotLeader)
		return
	}
	p.entry, p.term = entry, term
	ps.expected[entry] = p
}

// Applied answers who waits for an entry, and all whose entries are of earlier terms. It is called for each entry, in
// order.
func (ps *Proposals[K]) Applied(entry K, term, index uint64, result any, err error) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if p := ps.expected[entry]; p != nil {
		p.tell(answer{result, index, err})
		delete(ps.expected, entry)
	}
	if term > ps.term {
		ps.term = term
		ps.failLocked(consensus.ErrNotLeader, func(p *Proposal[K]) bool { return p.term < term })
	}
}

// Fail answers all that may be in the log, or those of them that which picks.
func (ps *Proposals[K]) Fail(err error, which func(entry K) bool) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	ps.failLocked(err, func(p *Proposal[K]) bool { return which == nil || which(p.entry) })
}

func (ps *Proposals[K]) failLocked(err error, which func(*Proposal[K]) bool) {
	for entry, p := range ps.expected {
		if which(p) {
			p.Settle(err)
			delete(ps.expected, entry)
		}
	}
}

// Settle answers a proposal that has no entry.
func (p *Proposal[K]) Settle(err error) { p.tell(answer{err: err}) }

// tell never blocks: the first answer counts.
func (p *Proposal[K]) tell(a answer) {
	select {
	case p.answer <- a:
	default:
	}
}
