package dial

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/netip"
	"os"
	"time"
)

const (
	// keepAlive is the idle time after which TCP probes a connection.
	keepAlive = 5 * time.Second
	// nextAddressAfter is the head start of each of a host's addresses over the next one.
	nextAddressAfter = 300 * time.Millisecond
)

// TCP returns a dial function for transports. See With.
func TCP(timeout time.Duration) func(context.Context, string, string) (net.Conn, error) {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		return With(ctx, net.Dialer{Timeout: timeout, KeepAlive: keepAlive}, network, address)
	}
}

// With is like d.DialContext, but resolves the host with Lookup. d.Timeout starts once the name is resolved.
func With(ctx context.Context, d net.Dialer, network, address string) (net.Conn, error) {
	host, port, err := net.SplitHostPort(address)
	if err != nil || host == "" {
		return d.DialContext(ctx, network, address)
	}
	ips, err := Lookup(ctx, host)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: network, Err: err}
	}
	return firstConnection(ctx, ips, func(ctx context.Context, ip netip.Addr) (net.Conn, error) {
		conn, err := d.DialContext(ctx, network, net.JoinHostPort(ip.String(), port))
		if op, ok := errors.AsType[*net.OpError](err); ok && op.Timeout() && ctx.Err() == nil {
			op.Err = os.ErrDeadlineExceeded // the error would otherwise read as the caller's own deadline
		}
		return conn, err
	})
}

// firstConnection dials a host's addresses in order, and overlaps the attempts so that a silent address does not use up
// the caller's time. If all attempts fail, the error is that of the first address. ips must not be empty.
func firstConnection(
	ctx context.Context, ips []netip.Addr, connect func(context.Context, netip.Addr) (net.Conn, error),
) (net.Conn, error) {
	if len(ips) == 1 {
		return connect(ctx, ips[0])
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	failed, fallback := make(chan struct{}), make(chan net.Conn)
	go func() {
		defer close(fallback)
		select {
		case <-ctx.Done():
			return
		case <-failed:
		case <-time.After(nextAddressAfter):
		}
		if conn, err := firstConnection(ctx, ips[1:], connect); err == nil {
			cancel()
			fallback <- conn
		}
	}()
	conn, err := connect(ctx, ips[0])
	if err != nil {
		close(failed)
		if other := <-fallback; other != nil {
			return other, nil
		}
		return nil, err
	}
	cancel()
	if other := <-fallback; other != nil {
		_ = other.Close() // nothing was sent
	}
	return conn, nil
}

// TLS connects to an address and completes the handshake. Only ctx bounds the attempt.
func TLS(ctx context.Context, config *tls.Config, address string) (*tls.Conn, error) {
	conn, err := With(ctx, net.Dialer{}, "tcp", address)
	if err != nil {
		return nil, err
	}
	host, _, _ := net.SplitHostPort(address) // the dial has validated the address
	config = config.Clone()
	config.ServerName = cmp.Or(config.ServerName, host)
	secure := tls.Client(conn, config)
	if err := secure.HandshakeContext(ctx); err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	return secure, nil
}
