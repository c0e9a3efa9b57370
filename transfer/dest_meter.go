package transfer

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// meter counts a move's progress, for the status and for renewing the freeze. Any goroutine may use it.
type meter struct {
	// passBytes counts the bytes staged by the current pass, and reusedBytes those staged while reading old copies.
	passBytes, reusedBytes atomic.Uint64
	// received counts the bytes staged since the run began, also by passes that failed. nodeTotal sums all moves.
	received  atomic.Uint64
	nodeTotal *atomic.Uint64
	// arriving counts the bytes that requests in flight have received but not staged yet.
	arriving atomic.Int64
	// steps counts units of progress, which renew the freeze. Until keepaliveDeadline, no progress is required.
	steps             atomic.Uint64
	keepaliveDeadline atomic.Int64
	// freezeRequestedAt is when the latest freeze was requested. Preparing serves clients until then.
	freezeRequestedAt atomic.Int64
	// overdue means that the last check of the copy outlasted the freeze.
	overdue atomic.Bool
}

func (m *meter) pass() cluster.Bytes { return cluster.Bytes(m.passBytes.Load()) }

func (m *meter) countCopied(n uint64) {
	m.passBytes.Add(n)
	m.received.Add(n)
	m.nodeTotal.Add(n)
}

// arrivingBody adds the bytes of a response to meter.arriving. The caller subtracts them once they are staged or
// dropped.
type arrivingBody struct {
	in    io.Reader
	meter *meter
	read  int
}

// Read starts with small reads, because a chunked HTTP body blocks until it has filled p or ended a chunk. On a slow
// link, that would hide seconds of progress. The reads grow with the response, so that a fast copy needs few of them.
func (b *arrivingBody) Read(p []byte) (int, error) {
	const smallest, growth = 16 << 10, 16
	n, err := b.in.Read(p[:min(len(p), max(smallest, b.read/growth))])
	b.read += n
	b.meter.arriving.Add(int64(n))
	return n, err
}

// requestWatch follows one request for data. Every byte that arrives is progress: it renews the freeze, shows in the
// move's status and restarts the timeout. On a slow link, a whole response can take longer than any of them allows.
type requestWatch struct {
	*inbound
	link  *link
	meter *meter
	// ctx ends when no data has arrived for the timeout.
	ctx    context.Context
	cancel context.CancelCauseFunc
	quiet  *time.Timer

	mu sync.Mutex
	// unstaged is this request's part of meter.arriving.
	unstaged int64
	closed   bool
}

// watch starts the timeout of a request. The caller must close the result.
func (c *fileCopy) watch(ctx context.Context) *requestWatch {
	w := &requestWatch{inbound: c.inbound, link: c.link, meter: c.meter}
	w.ctx, w.cancel = context.WithCancelCause(ctx)
	w.quiet = time.AfterFunc(c.m.longCall(), func() { w.cancel(fmt.Errorf("no data received for %s", c.m.longCall())) })
	return w
}

// pause stops the timeout until resume, for time spent on the disk or the rate limiter.
func (w *requestWatch) pause()  { w.quiet.Stop() }
func (w *requestWatch) resume() { w.quiet.Reset(w.m.longCall()) }

func (w *requestWatch) close() {
	w.pause()
	w.cancel(nil)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.meter.arriving.Add(-w.unstaged)
	w.unstaged, w.closed = 0, true
}

// staged counts received bytes as copied.
func (w *requestWatch) staged(n int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	moved := min(int64(n), w.unstaged)
	w.unstaged -= moved
	w.meter.countCopied(uint64(n))
	w.meter.arriving.Add(-moved)
	w.meter.steps.Add(1)
}

func (w *requestWatch) received(n int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if n == 0 || w.closed {
		return
	}
	w.resume()
	w.unstaged += int64(n)
	w.meter.arriving.Add(int64(n))
	w.meter.steps.Add(1)
}

// Do sends a request to the source. It implements connecthttp.HTTPClient.
func (w *requestWatch) Do(req *http.Request) (*http.Response, error) {
	res, err := w.m.cfg.HTTP.Do(req)
	if err == nil {
		res.Body = watchedBody{res.Body, w}
	}
	return res, err
}

type watchedBody struct {
	io.ReadCloser
	w *requestWatch
}

func (b watchedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.w.received(n)
	return n, err
}

// askWatched makes one RPC that fetches data from the move's source. w counts the arriving bytes as progress, and
// cancels the call if they stop.
func askWatched[Q, A any](w *requestWatch, call func(peer, context.Context, *Q) (*A, error), req *Q) (*A, error) {
	address, err := w.link.sourceAddress()
	if err != nil {
		return nil, err
	}
	defer w.pause()
	n := &w.m.cfg.Node
	answer, err := ask(w.ctx, n, n.connectThrough(w, address), never, call, req)
	if err != nil {
		w.link.interrupted.Store(true)
		return nil, orCause(w.ctx, err)
	}
	return answer, nil
}
