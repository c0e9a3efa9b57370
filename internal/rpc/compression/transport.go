package compression

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"sync"
	"time"

	"github.com/naradctl/naradctl-plane/internal/rpc/peercache"
)

const (
	// reportFactor is by how much the estimate must change before the responses in progress are told.
	reportFactor  = 1.3
	reportTimeout = 5 * time.Second
)

type transport struct {
	next  http.RoundTripper
	name  string
	peers peercache.Cache[*peer]
}

// Transport returns a transport that offers compression on the requests of next, and decompresses their responses.
// The body of an upgraded response is read-only.
func Transport(next http.RoundTripper) http.RoundTripper {
	return &transport{next: next, name: rand.Text()}
}

func (t *transport) RoundTrip(req *http.Request) (*http.Response, error) {
	p := t.peers.Get(req.URL.Host, func(host string) *peer {
		reports := url.URL{Scheme: req.URL.Scheme, Host: host, Path: reportPath}
		return &peer{transport: t, reportURL: reports.String()}
	})
	if offer, ok := p.offer(); ok {
		req = req.Clone(req.Context())
		req.Header.Set(headerName, offer)
	}
	res, err := t.next.RoundTrip(req)
	if err != nil {
		return nil, err
	}
	var in io.Reader = counted{res.Body, p}
	if res.Header.Get(headerName) != "" {
		in, res.ContentLength = &reader{in: in, measured: p.measure, lastEnd: time.Now()}, -1
		res.Header.Del("Content-Length")
		if length, err := strconv.ParseInt(res.Header.Get(lengthHeader), 10, 64); err == nil && length > 0 {
			in, res.ContentLength = &sized{in, length}, length
		}
	}
	res.Body = body{in, res.Body}
	return res, nil
}

type body struct {
	io.Reader
	io.Closer
}

// sized gives a framed body the behavior of one with a Content-Length.
type sized struct {
	in   io.Reader
	left int64
}

func (s *sized) Read(p []byte) (int, error) {
	if s.left == 0 {
		return 0, io.EOF
	}
	n, err := s.in.Read(p[:min(int64(len(p)), s.left)])
	if s.left -= int64(n); s.left == 0 {
		// The caller may close the body now, and net/http reuses the connection only if it has seen the end.
		_, _ = s.in.Read(make([]byte, 1))
		return n, nil
	}
	if err == io.EOF {
		err = io.ErrUnexpectedEOF
	}
	return n, err
}

// counted passes the size of each read to the peer's meter.
type counted struct {
	in   io.Reader
	peer *peer
}

func (c counted) Read(p []byte) (int, error) {
	n, err := c.in.Read(p)
	c.peer.mu.Lock()
	defer c.peer.mu.Unlock()
	c.peer.meter.received(n, time.Now())
	return n, err
}

// peer measures the network from one sender, and keeps that sender informed.
type peer struct {
	transport *transport
	reportURL string

	mu    sync.Mutex
	meter meter
	// told is the estimate in the latest request. reporting is set while a report is in flight.
	told      float64
	reporting bool
}

// offer returns the header value that offers compression. ok is false on a fast network, to save the cost of framing.
func (p *peer) offer() (value string, ok bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	if p.meter.provenFast(now) {
		return "", false
	}
	return p.tellLocked(p.meter.estimate(now)), true
}

func (p *peer) tellLocked(rate float64) string {
	p.told = rate
	return fmt.Sprintf("%s %.0f", p.transport.name, rate)
}

func (p *peer) measure(s sample) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	p.meter.add(s, now)
	rate := p.meter.estimate(now)
	if changed := rate > p.told*reportFactor || p.told > rate*reportFactor; changed && !p.reporting {
		p.reporting = true
		go p.report(p.tellLocked(rate))
	}
}

// report sends a new estimate. If it is lost, the sender keeps its level until the next one.
func (p *peer) report(value string) {
	ctx, cancel := context.WithTimeout(context.Background(), reportTimeout)
	defer cancel()
	if req, err := http.NewRequestWithContext(ctx, http.MethodGet, p.reportURL, nil); err == nil {
		req.Header.Set(headerName, value)
		if res, err := p.transport.next.RoundTrip(req); err == nil {
			_ = res.Body.Close() // it is empty
		}
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.reporting = false
}
