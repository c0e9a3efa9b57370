package dataplane

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/naradctl/naradctl-plane/internal/rpc/frames"
	"github.com/naradctl/naradctl-plane/internal/rpc/peercache"
	"github.com/naradctl/naradctl-plane/proto/naradnode/v1/nodev1connect"
)

// peers holds a client per address. Safe for concurrent use.
type peers struct {
	deps Deps
	// local is the local agent.
	local *peer
	// slots is the limit of concurrent appends per peer.
	slots int

	cache peercache.Cache[*peer]
}

// maxPeerMessage limits a peer's response. The largest is ConsumeOwned's: MaxConsumeBytes plus one record.
const maxPeerMessage = 8 << 20

// peer is the client of one agent. The local agent's handlers are called directly. A remote peer has a circuit breaker,
// which opens when a call gets no response and then allows one probe at a time.
type peer struct {
	address string
	local   bool
	client  nodev1connect.OwnerServiceClient
	// longPoll is for long polls, most of which are cancelled because another owner responds first.
	longPoll nodev1connect.OwnerServiceClient
	groups   nodev1connect.GroupServiceClient
	follow   nodev1connect.FollowServiceClient
	logs     nodev1connect.LogServiceClient
	handover nodev1connect.HandoverServiceClient
	// slots limits the appends in flight, which bounds the memory that an unresponsive owner can tie up.
	slots chan struct{}

	mu struct {
		sync.Mutex
		failures int
		// since and last are the times of the first and latest consecutive failure. problem is the latest error.
		since, last time.Time
		problem     error
		retryAt     time.Time
		probing     bool
		// patience is the timeout for a consume; zero means minConsumeTimeout. It doubles after each timeout.
		patience time.Duration
		// unanswered counts the consumes that have timed out and are still in flight. Meanwhile, consumers skip the
		// peer until skipUntil.
		unanswered int
		skipUntil  time.Time
	}
}

const (
	minPeerBackoff = 50 * time.Millisecond
	maxPeerBackoff = 2 * time.Second
	// minConsumeTimeout is how long an unresponsive owner delays a consume before it is skipped.
	minConsumeTimeout = time.Second
)

func newPeers(deps Deps, slots int) *peers {
	ps := &peers{deps: deps, slots: slots}
	ps.cache.Busy = func(p *peer) bool { return len(p.slots) > 0 } // a replacement would have free slots
	return ps
}

// to returns the peer for a route's owner.
func (ps *peers) to(r Route) *peer {
	if r.Owner == ps.deps.Self {
		return ps.local
	}
	return ps.at(r.Address)
}

func (ps *peers) at(address string) *peer { return ps.cache.Get(address, ps.newPeer) }

func (ps *peers) newPeer(address string) *peer {
	url := ps.deps.Scheme + "://" + address
	dial := func(by connecthttp.HTTPClient) connect.Transport {
		// Compression is off: between agents, CPU is scarcer than bandwidth.
		return connecthttp.NewTransport(by, url, connecthttp.WithReadMaxBytes(maxPeerMessage),
			connecthttp.WithCompressors())
	}
	often := connect.NewClient(&frames.Transport{
		HTTP: ps.deps.HTTPClient, URL: url, MaxBytes: maxPeerMessage, Next: dial(ps.deps.HTTPClient),
	})
	patient := connect.NewClient(dial(ps.deps.WaitingClient))
	return &peer{address: address, client: nodev1connect.NewOwnerServiceClient(often),
		groups: nodev1connect.NewGroupServiceClient(often), handover: nodev1connect.NewHandoverServiceClient(often),
		longPoll: nodev1connect.NewOwnerServiceClient(patient), follow: nodev1connect.NewFollowServiceClient(patient),
		logs: nodev1connect.NewLogServiceClient(patient), slots: make(chan struct{}, ps.slots)}
}

// blockedUntil returns when the circuit breaker allows the next call, or zero if it does now.
func (p *peer) blockedUntil(now time.Time) time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case p.mu.failures == 0:
		return time.Time{}
	case p.mu.probing:
		return now.Add(minPeerBackoff)
	case p.mu.retryAt.After(now):
		return p.mu.retryAt
	}
	return time.Time{}
}

var (
	errPeerDown = errors.New("the agent did not answer the last call; retrying shortly")
	errNoSlot   = errors.New("too many appends to the owner are in flight")
)

// call runs fn with a timeout, unless the circuit breaker is open. Calls to the local agent bypass both.
func (p *peer) call(ctx context.Context, timeout time.Duration, fn func(context.Context) error) error {
	if p.local {
		return fn(ctx)
	}
	p.mu.Lock()
	probe := p.mu.failures > 0
	if probe && (p.mu.probing || p.mu.retryAt.After(time.Now())) {
		p.mu.Unlock()
		return errPeerDown
	}
	p.mu.probing = probe
	p.mu.Unlock()

	callCtx, cancel := context.WithTimeout(ctx, timeout)
	err := fn(callCtx)
	cancel()

	p.mu.Lock()
	defer p.mu.Unlock()
	if probe {
		p.mu.probing = false
	}
	switch {
	case err == nil || !isNoResponse(err):
		p.mu.failures = 0
	case ctx.Err() != nil:
		// The caller cancelled, which is not the peer's failure.
	default:
		p.tripLocked(err)
	}
	return err
}

// trip opens the circuit breaker because a call got no response.
func (p *peer) trip(err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.tripLocked(err)
}

func (p *peer) tripLocked(err error) {
	if p.mu.last, p.mu.problem = time.Now(), err; p.mu.failures == 0 {
		p.mu.since = p.mu.last
	}
	p.mu.failures++
	p.mu.retryAt = time.Now().Add(min(minPeerBackoff<<min(p.mu.failures-1, 6), maxPeerBackoff))
}

// request performs a unary RPC through call.
func request[Q, A any](
	ctx context.Context, p *peer, timeout time.Duration, method func(context.Context, Q) (A, error), message Q,
) (answer A, err error) {
	err = p.call(ctx, timeout, func(ctx context.Context) error {
		answer, err = method(ctx, message)
		return err
	})
	return answer, err
}

// isNoResponse reports whether an error means that the peer did not answer, as opposed to a refusal.
func isNoResponse(err error) bool {
	switch connect.CodeOf(err) {
	case connect.CodeUnavailable, connect.CodeDeadlineExceeded, connect.CodeCanceled:
		return true
	case connect.CodeUnknown:
		var e *connect.Error
		return !errors.As(err, &e) || !e.IsRemote()
	default:
		return false
	}
}

// failing reports whether the peer did not answer the last call.
func (p *peer) failing() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.mu.failures > 0
}

// callIfHealthy is call for callers with other peers to try. It never acts as the probe of a failing peer, and its
// timeout is the peer's patience, up to most.
//
// A peer whose disk hangs, or whose large packets are lost, answers probes but no consumes. While a consume remains
// unanswered, the peer is therefore tried only once per most, and only for minConsumeTimeout.
func (p *peer) callIfHealthy(ctx context.Context, most time.Duration, fn func(context.Context) error) error {
	p.mu.Lock()
	if p.mu.failures > 0 || p.mu.unanswered > 0 && time.Now().Before(p.mu.skipUntil) {
		p.mu.Unlock()
		return errPeerDown
	}
	patience := min(max(p.mu.patience, minConsumeTimeout), most)
	if p.mu.unanswered > 0 && !p.mu.skipUntil.IsZero() {
		patience, p.mu.skipUntil = min(minConsumeTimeout, most), time.Now().Add(most)
	}
	p.mu.Unlock()
	err := p.call(ctx, patience, fn)
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case err == nil:
		p.mu.patience, p.mu.skipUntil = 0, time.Time{}
	case connect.CodeOf(err) == connect.CodeDeadlineExceeded && ctx.Err() == nil:
		p.mu.patience, p.mu.skipUntil = min(2*patience, most), time.Now().Add(most)
	}
	return err
}

// addUnanswered changes the number of consumes that have timed out and are still in flight.
func (p *peer) addUnanswered(delta int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.mu.unanswered += delta
}

// acquire takes an append slot. It returns false if stop is closed or ctx ends first.
func (p *peer) acquire(ctx context.Context, stop <-chan struct{}) bool {
	select {
	case p.slots <- struct{}{}:
		return true
	default:
	}
	select {
	case p.slots <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	case <-stop:
		return false
	}
}

func (p *peer) release() { <-p.slots }

// LostPeer is an agent that this one cannot reach.
type LostPeer struct {
	Address string
	Err     error
}

const (
	// A peer is reported as lost after failing for lostAfter, if its latest failure is within forgetAfter. A peer that
	// is no longer called may have recovered.
	lostAfter   = 10 * time.Second
	forgetAfter = 10 * time.Second
	// maxLost limits the number of reported peers.
	maxLost = 10
)

// LostPeers returns up to maxLost agents, sorted by address, that have been unreachable for a while.
func (s *Service) LostPeers() []LostPeer { return s.peers.lost(time.Now()) }

func (ps *peers) lost(now time.Time) []LostPeer {
	var out []LostPeer
	for _, p := range ps.cache.Values() {
		p.mu.Lock()
		if p.mu.failures > 0 && now.Sub(p.mu.since) >= lostAfter && now.Sub(p.mu.last) < forgetAfter {
			out = append(out, LostPeer{p.address, p.mu.problem})
		}
		p.mu.Unlock()
	}
	slices.SortFunc(out, func(a, b LostPeer) int { return strings.Compare(a.Address, b.Address) })
	return out[:min(len(out), maxLost)]
}
