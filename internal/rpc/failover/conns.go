package failover

import (
	"context"
	"net/http"
	"sync"
	"time"

	"connectrpc.com/connect/v2/connecthttp"

	"github.com/naradctl/naradctl-plane/internal/rpc/frames"
)

// Conns caches one transport per address, all with the same configuration. Safe for concurrent use.
type Conns struct {
	http    *http.Client
	scheme  string
	options []connecthttp.Option

	// Frames is the maximum size of a response over the frames protocol. Zero disables that protocol.
	Frames int

	mu sync.Mutex
	to map[string]*frames.Transport
}

// NewConns returns a Conns that uses the given HTTP transport. The transport should give each call its own connection,
// so that a stuck call blocks no other.
func NewConns(by http.RoundTripper, tls bool, options ...connecthttp.Option) *Conns {
	c := &Conns{
		http: &http.Client{Transport: by}, scheme: "http://", options: options, to: map[string]*frames.Transport{},
	}
	if tls {
		c.scheme = "https://"
	}
	return c
}

// At returns the transport for an address. It does not dial.
func (c *Conns) At(address string) *frames.Transport {
	c.mu.Lock()
	defer c.mu.Unlock()
	t := c.to[address]
	if t == nil {
		url := c.scheme + address
		t = &frames.Transport{
			HTTP: c.http, URL: url, MaxBytes: c.Frames, Next: connecthttp.NewTransport(c.http, url, c.options...),
		}
		c.to[address] = t
	}
	return t
}

// Hangs reports whether an address leaves a health check unanswered for timeout. Any response counts as an answer.
func (c *Conns) Hangs(ctx context.Context, address string, timeout time.Duration) bool {
	probe, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	req, err := http.NewRequestWithContext(probe, http.MethodHead, c.scheme+address+"/healthz", nil)
	if err != nil {
		return false
	}
	res, err := c.http.Do(req)
	if err != nil {
		return probe.Err() != nil && ctx.Err() == nil
	}
	_ = res.Body.Close() // it is empty
	return false
}

// CloseIdle closes the idle connections. Call it after a failure, because they may be dead without having reported an
// error.
func (c *Conns) CloseIdle() {
	c.http.CloseIdleConnections()
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, t := range c.to {
		t.CloseIdle()
	}
}
