package etcd

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"
)

// Config describes one controller. Zero values of the tunables take the defaults stated with them.
type Config struct {
	// Name identifies this controller. It must be unique under the prefix.
	Name string
	// AdvertiseAddress is the host:port at which the other controllers reach this one.
	AdvertiseAddress string
	// DataDir holds this controller's identity. Only one process may use it at a time.
	DataDir string
	// Endpoints are the URLs of etcd's members, http or https.
	Endpoints []string
	// Prefix is the prefix of all keys. Each cluster needs its own.
	Prefix string
	// TLS is for https endpoints.
	TLS *tls.Config
	// User and Password are for an etcd with authentication. The user needs to read and write the prefix.
	User, Password string

	// LeaseTTL is how long a silent controller remains the leader; default 3 s. A shorter TTL fails over sooner, but
	// causes more spurious elections when etcd is busy. It is rounded up to whole seconds, and etcd's default minimum
	// is 2 s.
	LeaseTTL time.Duration
	// SnapshotEntries is the minimum number of log entries between snapshots; default 10,000. The interval grows with
	// the size of the state.
	SnapshotEntries uint64
	// Dial opens connections to etcd; nil is TCP.
	Dial func(ctx context.Context, address string) (net.Conn, error)
}

func (c Config) withDefaults() Config {
	c.LeaseTTL = cmp.Or(c.LeaseTTL, 3*time.Second)
	c.SnapshotEntries = cmp.Or(c.SnapshotEntries, 10_000)
	c.Prefix = strings.TrimRight(c.Prefix, "/")
	return c
}

// Validate returns all problems with the configuration.
func (c Config) Validate() error {
	c = c.withDefaults()
	var errs []error
	check := func(ok bool, format string, args ...any) {
		if !ok {
			errs = append(errs, fmt.Errorf(format, args...))
		}
	}
	check(c.Name != "" && !strings.Contains(c.Name, "/"), "invalid controller name %q", c.Name)
	check(c.AdvertiseAddress != "", "advertise address is empty")
	check(c.DataDir != "", "data directory is empty")
	check(len(c.Endpoints) > 0, "no endpoints are set")
	check(c.Prefix != "", "prefix must not be empty")
	for _, e := range c.Endpoints {
		check(strings.HasPrefix(e, "http://") || strings.HasPrefix(e, "https://"),
			"endpoint %q is neither an http nor an https URL", e)
		check(strings.HasPrefix(e, "https://") == (c.TLS != nil), "endpoint %q does not match the TLS setting", e)
	}
	return errors.Join(errs...)
}

// Errors that prevent a controller from starting, or stop it. Each message includes the remedy.
var (
	// ErrForeign: the prefix, data directory or name belongs to another cluster or controller.
	ErrForeign = errors.New("etcd: identity mismatch")
	// ErrSetBack: etcd was rolled back, and lacks entries that this controller has applied.
	ErrSetBack = errors.New("etcd was rolled back, or its keys were deleted")
)
