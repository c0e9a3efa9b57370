package network

import (
	"context"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/naradctl/naradctl-plane/internal/pacing"
)

// modelSocket stands in for the kernel, so that the tests can use a fake clock. Its link carries linkRate, and has a
// queue whenever the limit is higher.
type modelSocket struct {
	mu    sync.Mutex
	limit float64
	now   socketStats
	at    time.Time
	// cut drops all packets. slowReader makes the peer acknowledge only every 40 ms, from a full buffer.
	closed, cut, slowReader bool
}

const linkRate = 3e6

// advance moves the fake clock.
func advance(d time.Duration) { <-time.After(d) }

func (s *modelSocket) stats() (socketStats, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	elapsed := time.Since(s.at)
	if s.slowReader {
		s.now.receiverLimited += sampleInterval
	}
	if s.cut || s.slowReader && elapsed < 40*ms {
		return s.now, !s.closed
	}
	rate, queue := linkRate, 5*ms
	if s.limit != unlimited && s.limit < linkRate {
		rate, queue = s.limit, 0
	}
	sent := min(s.now.unsent, int64(rate*elapsed.Seconds()))
	s.now.delivered += sent
	s.now.unsent -= sent
	s.now.inFlight, s.now.roundTrip, s.at = int64(rate*queue.Seconds()), queue, time.Now()
	return s.now, !s.closed
}

func (s *modelSocket) setLimit(rate float64) { s.change(func() { s.limit = rate }) }

func (s *modelSocket) change(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
}

// source is a Governor whose requests for /copy are the reads of one paced move.
type source struct {
	*Governor
	t   *testing.T
	job pacing.Job
}

func withSource(t *testing.T, test func(t *testing.T, s *source)) {
	synctest.Test(t, func(t *testing.T) { // also fails if a path's goroutine remains
		s := &source{t: t}
		s.Governor = NewGovernor(pacing.New(), http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/copy" {
				Pace(r.Context(), &s.job)
			}
		}))
		s.job.Set(s.pacer, true)
		test(t, s)
	})
}

type client struct {
	*modelSocket
	s    *source
	conn *conn
}

func (s *source) connect(peer string) client {
	socket := &modelSocket{at: time.Now(), now: socketStats{unsent: 1e9}}
	s.t.Cleanup(func() {
		socket.change(func() { socket.closed = true })
		advance(2 * idleInterval)
	})
	return client{socket, s, &conn{socket: socket, peer: netip.MustParseAddr(peer)}}
}

func (c client) get(path string, httpVersion int) {
	r := httptest.NewRequestWithContext(context.WithValue(c.s.t.Context(), connKey{}, c.conn), "GET", path, nil)
	r.ProtoMajor = httpVersion
	c.s.ServeHTTP(httptest.NewRecorder(), r)
}

func (c client) currentLimit() (limit float64) {
	synctest.Wait()
	c.change(func() { limit = c.limit })
	return limit
}

// pacedCopy returns a connection whose handler has returned, and whose buffered data is being paced.
func (s *source) pacedCopy() client {
	c := s.connect("192.0.2.1")
	c.get("/copy", 1)
	advance(time.Second)
	if limit := c.currentLimit(); limit < linkRate/2 || limit > 2*linkRate || !s.job.Slowed() {
		s.t.Fatalf("the limit is %.0f, and the move counts as slowed: %t", limit, s.job.Slowed())
	}
	return c
}

func TestLimitEnds(t *testing.T) {
	for name, end := range map[string]func(c client){
		"immediately when pacing is lifted": func(c client) { c.s.job.Set(c.s.pacer, false) },
		"immediately with the next request": func(c client) { c.get("/freeze", 1) },
		"when pacing is disabled": func(c client) {
			c.s.pacer.SetDisabled(true)
			advance(sampleInterval)
		},
		"before the last burst": func(c client) {
			c.change(func() { c.now.unsent = int64(2.5 * linkRate * sampleInterval.Seconds()) })
			advance(2 * sampleInterval)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withSource(t, func(t *testing.T, s *source) {
				c := s.pacedCopy()
				end(c)
				first := c.currentLimit()
				advance(5 * time.Second)
				if later := c.currentLimit(); first != unlimited || later != unlimited || s.job.Slowed() {
					t.Errorf("the limit is %.0f and later %.0f; slowed: %t", first, later, s.job.Slowed())
				}
			})
		})
	}
}

func TestNeverLimited(t *testing.T) {
	for name, request := range map[string]func(c client){
		"another request":     func(c client) { c.get("/freeze", 1) },
		"a shared connection": func(c client) { c.get("/copy", 2) },
		"a copy at full speed": func(c client) {
			c.s.job.Set(c.s.pacer, false)
			c.get("/copy", 1)
		},
		"a receiver that reads slowly": func(c client) {
			c.slowReader = true
			c.get("/copy", 1)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withSource(t, func(t *testing.T, s *source) {
				c := s.connect("192.0.2.1")
				request(c)
				for range 100 {
					if advance(minRound); c.currentLimit() != unlimited {
						t.Fatalf("the limit is %.0f", c.currentLimit())
					}
				}
			})
		})
	}
}

func TestSocketsToOnePeerShareALimit(t *testing.T) {
	withSource(t, func(t *testing.T, s *source) {
		first := s.pacedCopy()
		half := first.currentLimit() / 2
		second, other := s.connect("192.0.2.1"), s.connect("192.0.2.2")
		second.get("/copy", 1)
		other.get("/copy", 1)
		if a, b, c := first.currentLimit(), second.currentLimit(), other.currentLimit(); a != half || b != half ||
			c != unlimited {
			t.Errorf("the limits are %.0f and %.0f instead of %.0f, and %.0f for another peer", a, b, half, c)
		}
	})
}

// The leader never takes a paced move for stalled, so the mark must not outlive the progress.
func TestCutLinkDoesNotCountAsPacing(t *testing.T) {
	withSource(t, func(t *testing.T, s *source) {
		c := s.pacedCopy()
		c.change(func() { c.cut = true })
		if advance(4 * time.Second); s.job.Slowed() {
			t.Error("the move still counts as slowed")
		}
	})
}

func TestBlockedSocketTakesNoShare(t *testing.T) {
	withSource(t, func(t *testing.T, s *source) {
		for range 4 {
			stopped := s.connect("192.0.2.1")
			stopped.slowReader, stopped.cut = true, true
			stopped.get("/copy", 1)
		}
		s.pacedCopy() // fails unless this copy may use the link
	})
}

func TestUnusedPathsAreForgotten(t *testing.T) {
	withSource(t, func(t *testing.T, s *source) {
		s.pacedCopy().get("/freeze", 1)
		advance(2 * baseLifetime)
		if s.connect("192.0.2.2").get("/copy", 1); len(s.paths) != 1 {
			t.Errorf("%d paths are kept", len(s.paths))
		}
	})
}
