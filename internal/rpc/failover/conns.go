package failover

import (
	"context"
	"net/http"
	"time"

	"connectrpc.com/connect/v2/connecthttp"

	"github.com/naradctl/naradctl-plane/internal/rpc/frames"
	"github.com/naradctl/naradctl-plane/internal/rpc/peercache"
)

// Conns caches one transport per address, all with the same configuration. Safe for concurrent use.
type Conns struct {
	http    *http.Client
	scheme  string
	options []connecthttp.Option

	// Frames is the maximum size of a response over the frames protocol. Zero disables that protocol.
	Frames int

	to peercache.Cache[*frames.Transport]
}

// NewConns returns a Conns that uses the given HTTP transport. The transport should give each call its own connection,
// so that a stuck call blocks no other.
func NewConns(by http.RoundTripper, tls bool, options ...connecthttp.Option) *Conns {
	c := &Conns{http: &http.Client{Transport: by}, scheme: "http://", options: options}
	if tls {
		c.scheme = "https://"
	}
	return c
}

// At returns the transport for an address. It does not dial.
func (c *Conns) At(address string) *frames.Transport { return c.to.Get(address, c.newTransport) }

func (c *Conns) newTransport(address string) *frames.Transport {
	url := c.scheme + address
	return &frames.Transport{
		HTTP: c.http, URL: url, MaxBytes: c.Frames, Next: connecthttp.NewTransport(c.http, url, c.options...),
	}
}

// Hangs reports whether an address leaves a health check unanswered for timeout. Any response counts as an answer.
func (c *Conns) Hangs(ctx context.Context, address string, timeout time.Duration) bool {
	probe, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return !c.Answers(probe, address) && probe.Err() != nil && ctx.Err() == nil
}

// Answers reports whether an address responds to a health check before ctx ends. Any response counts as an answer.
func (c *Conns) Answers(ctx context.Context, address string) bool {
	req, err := http.NewRequestWithContext(ctx, http.MethodHead, c.scheme+address+"/healthz", nil)
	if err != nil {
		return false
	}
	res, err := c.http.Do(req)
	if err != nil {
		return false
	}
	_ = res.Body.Close() // it is empty
	return true
}

// CloseIdle closes the idle connections. Call it after a failure, because they may be dead without having reported an
// error.
func (c *Conns) CloseIdle() {
	c.http.CloseIdleConnections()
	for _, t := range c.to.Values() {
		t.CloseIdle()
	}
}
