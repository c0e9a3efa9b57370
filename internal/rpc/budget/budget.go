// Package budget bounds the total memory of a daemon's calls in progress, and the time for transferring each message. A
// request is charged for its declared length, and as further bytes arrive, inflate and decode. A request over the
// budget is refused rather than delayed, because a stream that is not read stalls the other streams of its HTTP/2
// connection. A unary response is charged to a separate limit until written, so that slow readers cannot starve
// writers. The package does not bound streamed responses.
package budget

import (
	"context"
	"errors"
	"io"
	"net/http"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
)

const (
	// Free is the size up to which a request or response is not charged. Large messages therefore cannot starve small
	// messages.
	Free = 16 << 10
	// Timeout is the default time for receiving a request, and for sending a unary response.
	Timeout = time.Minute
)

// Budget is shared by one class of requests. It is safe for concurrent use.
type Budget struct {
	Bytes, Calls int64
	Timeout      time.Duration
	// Responses bounds the responses. If it is nil, they are not charged.
	Responses *Responses

	bytes, calls atomic.Int64
}

// Account holds the charges of one request. A nil Account accepts everything.
type Account struct {
	budget *Budget

	mu      sync.Mutex
	size    int64
	refusal error
	// response is the charge to the budget's Responses.
	response atomic.Int64
}

type accountKey struct{}

// Of returns the account of the request that ctx belongs to, or nil.
func Of(ctx context.Context) *Account {
	a, _ := ctx.Value(accountKey{}).(*Account)
	return a
}

// Charge adds n bytes to the account. If the budget is exceeded, Charge releases the account's earlier charges to let
// competing requests finish, and keeps failing until Reset.
func (a *Account) Charge(n int) error {
	if a == nil {
		return nil
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.refusal != nil {
		return a.refusal
	}
	due := max(a.size+int64(n), Free) - max(a.size, Free)
	a.size += int64(n)
	if due > 0 && a.budget.bytes.Add(due) > a.budget.Bytes {
		a.release()
		a.refusal = cluster.Limit("request_memory", time.Second,
			"the requests in progress exceed this daemon's limit of %d MiB: retry, or send smaller ones",
			a.budget.Bytes>>20)
	}
	return a.refusal
}

// Reset releases all charges.
func (a *Account) Reset() {
	if a != nil {
		a.ReleaseResponse()
		a.mu.Lock()
		defer a.mu.Unlock()
		a.release()
		a.refusal = nil
	}
}

func (a *Account) release() {
	a.budget.bytes.Add(Free - max(a.size, Free))
	a.size = 0
}

// close releases all charges and refuses later ones: a proxy may read a body after its handler has returned.
func (a *Account) close() {
	a.ReleaseResponse()
	a.mu.Lock()
	defer a.mu.Unlock()
	a.release()
	a.refusal = http.ErrBodyReadAfterClose
}

// Reader charges what is read from r. Its refusals are Connect errors, which the protocols pass on unchanged.
func (a *Account) Reader(r io.ReadCloser) io.ReadCloser {
	return &chargedReader{ReadCloser: r, account: a}
}

type chargedReader struct {
	io.ReadCloser
	account *Account
	// declared is charged before the first read. Otherwise many large requests would each fill a part of their buffers,
	// and then be refused. credit counts the bytes that are charged but not yet read.
	declared, credit int
}

// maxDeclared caps the advance charge, so that an oversized request is refused for its size and not for the budget.
const maxDeclared = 8 << 20

func (r *chargedReader) Read(p []byte) (int, error) {
	if r.declared > 0 {
		if refusal := r.account.Charge(r.declared); refusal != nil {
			// Drain the body before refusing. Otherwise a client that sends its whole body before it reads would see a
			// broken pipe instead of the refusal.
			_, _ = io.CopyN(io.Discard, r.ReadCloser, int64(r.declared))
			r.declared = 0
			return 0, wire.ErrorToConnect(refusal)
		}
		r.declared, r.credit = 0, r.declared
	}
	n, err := r.ReadCloser.Read(p)
	paid := min(n, r.credit)
	r.credit -= paid
	if refusal := r.account.Charge(n - paid); refusal != nil {
		return 0, wire.ErrorToConnect(refusal)
	}
	if errors.Is(err, os.ErrDeadlineExceeded) {
		err = wire.ErrorToConnect(cluster.Limit("request_time", time.Second,
			"the request's body did not arrive in time: retry, or send a smaller one"))
	}
	return n, err
}

// Serve passes a request to next, or returns its refusal. Streams set their own write deadlines.
func (b *Budget) Serve(w http.ResponseWriter, r *http.Request, unary bool, next http.Handler) error {
	defer b.calls.Add(-1)
	if b.calls.Add(1) > b.Calls {
		return cluster.Limit("calls", time.Second, "this daemon has %d calls in progress, which is the limit", b.Calls)
	}
	a := &Account{budget: b}
	defer a.close()
	head := len(r.RequestURI)
	for name, values := range r.Header {
		for _, value := range values {
			head += len(name) + len(value)
		}
	}
	if err := a.Charge(head); err != nil {
		return err
	}
	r = r.WithContext(context.WithValue(r.Context(), accountKey{}, a))
	if r.ContentLength != 0 {
		// The server lifts the deadline at the end of the body. Setting it fails only on a closed connection.
		_ = http.NewResponseController(w).SetReadDeadline(time.Now().Add(b.Timeout))
		r.Body = &chargedReader{ReadCloser: r.Body, account: a, declared: int(min(r.ContentLength, maxDeclared))}
	}
	if unary {
		w = &timedWriter{ResponseWriter: w, timeout: b.Timeout}
	}
	next.ServeHTTP(w, r)
	return nil
}

// timedWriter sets the write deadline when the response begins.
type timedWriter struct {
	http.ResponseWriter
	timeout time.Duration
	once    sync.Once
}

func (w *timedWriter) Write(p []byte) (int, error) {
	w.once.Do(func() { _ = http.NewResponseController(w.ResponseWriter).SetWriteDeadline(time.Now().Add(w.timeout)) })
	return w.ResponseWriter.Write(p)
}

// Flush implements http.Flusher. The next write reports a failure.
func (w *timedWriter) Flush() { _ = http.NewResponseController(w.ResponseWriter).Flush() }

// Unwrap supports http.ResponseController.
func (w *timedWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }
