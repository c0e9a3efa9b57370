package compression

import (
	"context"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/naradctl/naradctl-plane/internal/rpc/relay"
)

const (
	// headerName offers frames in a request, as "RECEIVER RATE": an opaque name for the receiver, and its estimate in
	// bytes per second. In a response it announces them.
	headerName = "Narad-Frames"
	// lengthHeader replaces Content-Length in a response with frames, and counts the original bytes.
	lengthHeader = "Narad-Length"
	// reportPath receives requests that only update the rate of the responses in progress. A receiver's name is random,
	// so only that receiver can change its rate.
	reportPath = "/transfer/v1/rate"
)

// receiver is the state that the responses to one Transport share.
type receiver struct {
	rate      atomic.Uint64
	responses int // guarded by handler.mu
}

type handler struct {
	next http.Handler

	mu        sync.Mutex
	receivers map[string]*receiver
}

// Handler returns a handler that compresses the responses of next, for requests from a Transport.
func Handler(next http.Handler) http.Handler {
	return &handler{next: next, receivers: map[string]*receiver{}}
}

type receiverKey struct{}

func (h *handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	name, text, offered := strings.Cut(r.Header.Get(headerName), " ")
	if !offered {
		h.next.ServeHTTP(w, r)
		return
	}
	to, leave := h.join(name)
	defer leave()
	rate, _ := strconv.ParseUint(text, 10, 63) // an invalid rate turns compression off
	to.rate.Store(rate)
	if r.URL.Path == reportPath {
		w.WriteHeader(http.StatusNoContent)
		return
	}
	w.Header().Set(headerName, "1")
	res := &response{ResponseWriter: w, frames: to.writer(w)}
	h.next.ServeHTTP(res, r.WithContext(context.WithValue(r.Context(), receiverKey{}, to)))
	if err := res.frames.flush(); err != nil {
		panic(http.ErrAbortHandler)
	}
}

func (h *handler) join(name string) (to *receiver, leave func()) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if to = h.receivers[name]; to == nil {
		to = &receiver{}
		h.receivers[name] = to
	}
	to.responses++
	return to, func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		if to.responses--; to.responses == 0 {
			delete(h.receivers, name)
		}
	}
}

func (r *receiver) writer(out io.Writer) *writer {
	return &writer{out: out, rate: func() float64 { return float64(r.rate.Load()) }, lastSent: time.Now()}
}

// response sends a body as frames.
type response struct {
	http.ResponseWriter
	frames *writer
}

// moveLength renames Content-Length to lengthHeader, because framing changes the body's length. Call moveLength before
// the headers are sent.
func (r *response) moveLength() {
	if h := r.Header(); h.Get("Content-Length") != "" {
		h.Set(lengthHeader, h.Get("Content-Length"))
		h.Del("Content-Length")
	}
}

func (r *response) WriteHeader(status int) {
	r.moveLength()
	r.ResponseWriter.WriteHeader(status)
}

func (r *response) Write(p []byte) (int, error) {
	r.moveLength()
	return r.frames.Write(p)
}

func (r *response) Flush() {
	r.moveLength()
	if r.frames.flush() == nil { // the next write fails too
		_ = http.NewResponseController(r.ResponseWriter).Flush()
	}
}

// Unwrap lets an http.ResponseController hijack the connection.
func (r *response) Unwrap() http.ResponseWriter { return r.ResponseWriter }

// Upgraded returns the connection through which to write after hijacking it. The caller must have sent the
// ResponseWriter's headers with its status line, and must not return before it is done with the connection.
func Upgraded(r *http.Request, conn net.Conn) net.Conn {
	to, ok := r.Context().Value(receiverKey{}).(*receiver)
	if !ok {
		return conn
	}
	return upgraded{conn, to.writer(conn)}
}

type upgraded struct {
	net.Conn
	frames *writer
}

func (c upgraded) Write(p []byte) (int, error) {
	n, err := c.frames.Write(p)
	if err == nil {
		err = c.frames.flush()
	}
	return n, err
}

// CloseWrite half-closes the stream.
func (c upgraded) CloseWrite() error { return relay.CloseWrite(c.Conn) }
