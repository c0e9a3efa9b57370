// Package dial resolves names, opens connections and builds the HTTP transports of clients and daemons. It does not
// retry; see package failover.
package dial

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"sync/atomic"
	"time"
)

// HTTP1 returns a transport with a separate connection for each call in flight, where a stuck call cannot block other
// calls. timeout applies separately to dialling and to the TLS handshake. t is nil without TLS.
func HTTP1(t *tls.Config, timeout time.Duration, idlePerHost int) *http.Transport {
	return orPlain(&http.Transport{
		DialContext:         TCP(timeout),
		TLSClientConfig:     t,
		TLSHandshakeTimeout: timeout,
		// An empty map keeps HTTP/2 off over TLS, too.
		TLSNextProto:        map[string]func(string, *tls.Conn) http.RoundTripper{},
		MaxIdleConnsPerHost: idlePerHost,
		IdleConnTimeout:     time.Minute,
		DisableCompression:  true,
	})
}

// Through makes a transport use another dial function, unless that is nil.
func Through(t *http.Transport, dial func(context.Context, string, string) (net.Conn, error)) *http.Transport {
	if dial != nil {
		t.DialContext = dial
	}
	return orPlain(t)
}

// HTTP2 returns a transport in which all calls to a host share one connection, which outlives cancelled calls. Pings
// detect a dead connection. The parameters are as for HTTP1.
func HTTP2(t *tls.Config, timeout time.Duration) *http.Transport {
	p := new(http.Protocols)
	p.SetHTTP1(t != nil && OrPlain.Load())
	p.SetHTTP2(t != nil)
	p.SetUnencryptedHTTP2(t == nil)
	return orPlain(&http.Transport{
		DialContext:         TCP(timeout),
		TLSClientConfig:     t,
		TLSHandshakeTimeout: timeout,
		Protocols:           p,
		HTTP2:               &http.HTTP2Config{SendPingTimeout: 5 * time.Second, PingTimeout: 5 * time.Second},
		IdleConnTimeout:     time.Minute,
		DisableCompression:  true,
	})
}

// OrPlain makes TLS transports fall back to plain HTTP for daemons that do not use TLS yet. It is process-wide and must
// be set before any transport is created.
var OrPlain atomic.Bool

func orPlain(t *http.Transport) *http.Transport {
	if t.TLSClientConfig == nil || !OrPlain.Load() {
		return t
	}
	connect := t.DialContext
	t.DialTLSContext = func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := connect(ctx, network, address)
		if err != nil {
			return nil, err
		}
		host, _, err := net.SplitHostPort(address)
		if err != nil {
			return nil, errors.Join(err, conn.Close())
		}
		c := t.TLSClientConfig.Clone()
		c.ServerName = host
		if t.Protocols != nil && t.Protocols.HTTP2() {
			c.NextProtos = []string{"h2", "http/1.1"}
		}
		secure := tls.Client(conn, c)
		shaking, cancel := context.WithTimeout(ctx, t.TLSHandshakeTimeout)
		defer cancel()
		err = secure.HandshakeContext(shaking)
		if err == nil {
			return secure, nil
		}
		err = errors.Join(err, conn.Close())
		if other := (tls.RecordHeaderError{}); !errors.As(err, &other) {
			return nil, err
		}
		return connect(ctx, network, address)
	}
	return t
}
