package etcd

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
	"google.golang.org/grpc"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/rpc/dial"
)

// client is an etcd client that logs in over a second connection without a token. On a single connection, an expired
// token could never be renewed: clientv3 attaches the token to the Authenticate call, and etcd 3.4 rejects the call.
type client struct {
	*clientv3.Client
	login *clientv3.Client // nil without a user
}

// Close closes both connections.
func (c client) Close() error {
	if c.login == nil {
		return c.Client.Close()
	}
	return errors.Join(c.Client.Close(), c.login.Close())
}

func newClient(cfg clientv3.Config) (client, error) {
	cli, err := clientv3.New(cfg)
	if err != nil || cfg.Username == "" {
		return client{Client: cli}, err
	}
	cfg.Username, cfg.Password = "", ""
	login, err := clientv3.New(cfg)
	if err != nil {
		return client{}, errors.Join(err, cli.Close())
	}
	cli.Auth = login.Auth
	return client{Client: cli, login: login}, nil
}

// dialer returns the function that connects to etcd. The default does not wait for a dead nameserver, which would
// outlast the leader's lease. The result is nil for Unix sockets and proxies, which only gRPC's own dialer supports.
func (n *Node) dialer() func(context.Context, string) (net.Conn, error) {
	socket := slices.ContainsFunc(n.cfg.Endpoints, func(e string) bool {
		return strings.HasPrefix(e, "unix:") || strings.HasPrefix(e, "unixs:")
	})
	if n.cfg.Dial != nil || socket || os.Getenv("HTTPS_PROXY") != "" || os.Getenv("https_proxy") != "" {
		return n.cfg.Dial
	}
	return func(ctx context.Context, address string) (net.Conn, error) {
		return dial.With(ctx, net.Dialer{}, "tcp", address)
	}
}

// dial creates a client, which reconnects automatically. With a user, it waits until etcd has checked the password.
func (n *Node) dial(ctx context.Context) (client, error) {
	cfg := clientv3.Config{
		Endpoints: n.cfg.Endpoints, TLS: n.cfg.TLS, Username: n.cfg.User, Password: n.cfg.Password,
		// Checking a password can take a busy etcd several seconds.
		DialTimeout: 5 * attemptTimeout,
		// etcd closes connections that are pinged more often than every 5 s.
		DialKeepAliveTime: 6 * time.Second, DialKeepAliveTimeout: 3 * time.Second,
		// The client warns on every attempt. health.go reports lasting problems.
		Logger: zap.NewNop(),
	}
	if connect := n.dialer(); connect != nil {
		cfg.DialOptions = []grpc.DialOption{grpc.WithContextDialer(connect)}
	}
	for {
		cli, err := newClient(cfg)
		switch {
		case err == nil:
			return cli, nil
		case refused(err):
			return client{}, fmt.Errorf("%w: etcd rejected user %q: %w", ErrForeign, n.cfg.User, err)
		case n.cfg.User == "" || !backoff.Sleep(ctx, retryPause):
			return client{}, fmt.Errorf("create etcd client: %w", err)
		}
		n.log.Info("waiting for etcd", zap.Strings("endpoints", n.cfg.Endpoints), zap.Error(err))
	}
}
