package transfer

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"sync"
	"time"
)

// watch follows one request for data. Every byte that arrives is progress: it renews the freeze, shows in the move's
// status and restarts the timeout. On a slow link, a whole response can take longer than any of them allows.
type watch struct {
	r *run
	// ctx ends when no data has arrived for the timeout.
	ctx    context.Context
	cancel context.CancelCauseFunc
	quiet  *time.Timer

	mu sync.Mutex
	// unstaged is this request's part of run.arriving.
	unstaged int64
	closed   bool
}

// watch starts the timeout of a request. The caller must close the result.
func (r *run) watch(ctx context.Context) *watch {
	w := &watch{r: r}
	w.ctx, w.cancel = context.WithCancelCause(ctx)
	w.quiet = time.AfterFunc(r.m.longCall(), func() { w.cancel(fmt.Errorf("no data received for %s", r.m.longCall())) })
	return w
}

// pause stops the timeout until resume, for time spent on the disk or the rate limiter.
func (w *watch) pause()  { w.quiet.Stop() }
func (w *watch) resume() { w.quiet.Reset(w.r.m.longCall()) }

func (w *watch) close() {
	w.pause()
	w.cancel(nil)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.r.arriving.Add(-w.unstaged)
	w.unstaged, w.closed = 0, true
}

// staged counts received bytes as copied.
func (w *watch) staged(n int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	moved := min(int64(n), w.unstaged)
	w.unstaged -= moved
	w.r.countCopied(uint64(n))
	w.r.arriving.Add(-moved)
	w.r.steps.Add(1)
}

func (w *watch) received(n int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if n == 0 || w.closed {
		return
	}
	w.resume()
	w.unstaged += int64(n)
	w.r.arriving.Add(int64(n))
	w.r.steps.Add(1)
}

// Do sends a request to the source. It implements connecthttp.HTTPClient.
func (w *watch) Do(req *http.Request) (*http.Response, error) {
	res, err := w.r.m.cfg.HTTP.Do(req)
	if err == nil {
		res.Body = watchedBody{res.Body, w}
	}
	return res, err
}

type watchedBody struct {
	io.ReadCloser
	w *watch
}

func (b watchedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.w.received(n)
	return n, err
}

// askWatched is askSource for an RPC that returns data.
func askWatched[Q, A any](w *watch, call func(peer, context.Context, *Q) (*A, error), req *Q) (*A, error) {
	address, err := w.r.sourceAddress()
	if err != nil {
		return nil, err
	}
	defer w.pause()
	n := &w.r.m.cfg.Node
	answer, err := ask(w.ctx, n, n.connectThrough(w, address), never, call, req)
	if err != nil {
		w.r.interrupted.Store(true)
		return nil, orCause(w.ctx, err)
	}
	return answer, nil
}
