// Package dial builds the HTTP transports of clients and daemons. It does not retry; see package failover.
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

// keepAlive is after how much silence a connection is probed.
const keepAlive = 5 * time.Second

// HTTP1 returns a transport by which each call in flight has a connection of its own, so that a stuck one holds up
// nothing else and is closed. timeout bounds the dialling, and again the TLS handshake. t is nil without TLS.
func HTTP1(t *tls.Config, timeout time.Duration, idlePerHost int) *http.Transport {
	return orPlain(&http.Transport{
		DialContext:         (&net.Dialer{Timeout: timeout, KeepAlive: keepAlive}).DialContext,
		TLSClientConfig:     t,
		TLSHandshakeTimeout: timeout,
		// An empty map keeps HTTP/2 off over TLS, too.
		TLSNextProto:        map[string]func(string, *tls.Conn) http.RoundTripper{},
		MaxIdleConnsPerHost: idlePerHost,
		IdleConnTimeout:     time.Minute,
		DisableCompression:  true,
	})
}

// HTTP2 returns a transport by which all calls to a host share a connection, which survives those that are given up. A
// dead one is found by pings. The rest is as with HTTP1.
func HTTP2(t *tls.Config, timeout time.Duration) *http.Transport {
	p := new(http.Protocols)
	p.SetHTTP1(t != nil && OrPlain.Load())
	p.SetHTTP2(t != nil)
	p.SetUnencryptedHTTP2(t == nil)
	return orPlain(&http.Transport{
		DialContext:         (&net.Dialer{Timeout: timeout, KeepAlive: keepAlive}).DialContext,
		TLSClientConfig:     t,
		TLSHandshakeTimeout: timeout,
		Protocols:           p,
		HTTP2:               &http.HTTP2Config{SendPingTimeout: 5 * time.Second, PingTimeout: 5 * time.Second},
		IdleConnTimeout:     time.Minute,
		DisableCompression:  true,
	})
}

// OrPlain makes transports with TLS speak plain HTTP with daemons that do not speak TLS yet. It is for the whole
// process, and set before any transport is made.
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
