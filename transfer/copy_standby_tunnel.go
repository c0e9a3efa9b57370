package transfer

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"os"
	"strconv"
	"sync"
	"sync/atomic"

	"github.com/naradctl/naradctl-plane/internal/rpc/checksum"
	"github.com/naradctl/naradctl-plane/internal/rpc/relay"
)

const (
	// tunnelProtocol is the HTTP Upgrade token of a replication stream.
	tunnelProtocol = "narad-replication/1"
	// headerChecksums offers the frames of package checksum in a request, and accepts them in the response. Agents
	// up to 0.5 ignore it and exchange plain bytes.
	headerChecksums = "Narad-Checksums"
	checksumFormat  = "crc32c"
)

// tunnel is the destination's end of one move's replication streams. Each stream is an upgraded request to the
// source agent's listener, so it has the same TLS, access control and rate limit as a file copy.
type tunnel struct {
	*inbound
	link  *link
	meter *meter
	// ctx carries the move's trace. Cancelling it closes all streams.
	ctx   context.Context
	close context.CancelFunc

	received atomic.Uint64
	// down means that the latest dial failed. ended means that the other side has ended a stream.
	down, ended atomic.Bool
	// unchecked limits the warning about a source without checksums to one.
	unchecked sync.Once

	mu sync.Mutex
	// limited is cancelled when the rate limit is lifted, which also wakes the reads that wait for it.
	limited context.Context
	lift    context.CancelFunc
	// dialErr is the result of the latest dial. Databases retry silently, so the move reports it.
	dialErr error
	// damage is the first checksum failure that the move has not reported yet.
	damage error
}

func newTunnel(ctx context.Context, l *link, m *meter) *tunnel {
	t := &tunnel{inbound: l.inbound, link: l, meter: m}
	t.ctx, t.close = context.WithCancel(context.WithoutCancel(ctx))
	t.limited, t.lift = context.WithCancel(t.ctx)
	return t
}

func (t *tunnel) throttle() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.limited.Err() != nil {
		t.limited, t.lift = context.WithCancel(t.ctx)
	}
}

func (t *tunnel) unthrottle() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.lift()
}

func (t *tunnel) takeError() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	err := t.dialErr
	t.dialErr = nil
	return err
}

// takeDamage returns an error, once, if a stream was damaged. The standby has received none of the damage and may have
// reconnected, but the attempt fails so that the fault is visible, and a repeated one halts the move.
func (t *tunnel) takeDamage() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	err := t.damage
	if t.damage = nil; err == nil {
		return nil
	}
	return standbyError{fmt.Errorf("a replication stream from %s to %s was damaged in transit (%w); nothing damaged "+
		"was applied, but check the memory and the network of both hosts", t.sourceID, t.m.cfg.ID, err)}
}

// dial opens a stream. ctx bounds only the dial.
func (t *tunnel) dial(ctx context.Context) (net.Conn, error) {
	call, cancel := context.WithTimeout(t.ctx, t.m.cfg.ProgressTimeout)
	defer cancel()
	defer context.AfterFunc(ctx, cancel)()
	conn, err := t.upgrade(call)
	t.down.Store(err != nil)
	if err != nil {
		t.link.interrupted.Store(true)
		err = fmt.Errorf("open a replication stream to %s: %w", t.sourceID, err)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.dialErr = err
	return conn, err
}

func (t *tunnel) upgrade(ctx context.Context) (net.Conn, error) {
	address, err := t.link.sourceAddress()
	if err != nil {
		return nil, err
	}
	// The response body has no deadlines, so the stream also needs the underlying connection.
	s := &stream{tunnel: t}
	trace := &httptrace.ClientTrace{GotConn: func(info httptrace.GotConnInfo) { s.Conn = info.Conn }}
	url := fmt.Sprintf("%s%s%d/%d", t.m.cfg.BaseURL(address), BulkPath, t.p.Topic, t.p.Index)
	req, err := http.NewRequestWithContext(httptrace.WithClientTrace(ctx, trace), http.MethodGet, url, nil)
	if err != nil {
		return nil, err
	}
	req.Header.Set("Connection", "Upgrade")
	req.Header.Set("Upgrade", tunnelProtocol)
	req.Header.Set(HeaderMoveID, strconv.FormatUint(uint64(t.move), 10))
	req.Header.Set(headerChecksums, checksumFormat)
	t.link.allowPacing(req)
	res, err := t.m.cfg.HTTP.Do(req)
	if err != nil {
		return nil, err
	}
	if res.StatusCode != http.StatusSwitchingProtocols || s.Conn == nil {
		text, _ := io.ReadAll(io.LimitReader(res.Body, 1<<10)) // best effort: the status code is enough
		return nil, errors.Join(&statusError{res.StatusCode, string(bytes.TrimSpace(text))}, res.Body.Close())
	}
	t.m.pools.taken(address)
	s.body = res.Body
	s.unregister = context.AfterFunc(t.ctx, func() { _ = res.Body.Close() })
	if res.Header.Get(headerChecksums) != checksumFormat {
		t.unchecked.Do(func() { t.log.Warn("the replication streams have no checksums: upgrade the source's agent") })
		return s, nil
	}
	return checksum.Client(s, s.noteEnd), nil
}

// stream is one replication connection. Reads are rate limited and count as the move's progress.
type stream struct {
	net.Conn
	body       io.ReadCloser
	tunnel     *tunnel
	unregister func() bool
	closed     atomic.Bool
}

func (s *stream) Read(b []byte) (int, error) {
	t := s.tunnel
	n, err := s.body.Read(b[:min(len(b), t.m.portion())])
	if err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
		s.noteEnd(err)
	}
	t.mu.Lock()
	limited := t.limited
	t.mu.Unlock()
	if limited.Err() == nil {
		_ = t.link.admitBytes(limited, n) // fails only when the limit is lifted
	}
	t.received.Add(uint64(n))
	t.meter.countCopied(uint64(n))
	return n, err
}

// noteEnd records why the incoming direction has ended. A truncation counts as an interruption, like a lost connection.
func (s *stream) noteEnd(err error) {
	t := s.tunnel
	switch {
	case errors.Is(err, checksum.ErrDamaged):
		t.link.interrupted.Store(true) // explains the standby's own error, which follows
		t.mu.Lock()
		defer t.mu.Unlock()
		t.damage = cmp.Or(t.damage, err)
	case s.closed.Load():
	case errors.Is(err, io.EOF):
		t.ended.Store(true)
	default:
		t.link.interrupted.Store(true)
	}
}

// CloseWrite half-closes the stream.
func (s *stream) CloseWrite() error { return relay.CloseWrite(s.Conn) }

func (s *stream) Close() error {
	s.closed.Store(true)
	s.unregister()
	return s.body.Close()
}
