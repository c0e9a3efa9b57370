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
	// Name is this controller's; unique under the prefix.
	Name string
	// AdvertiseAddress is the host:port that the other controllers find in its record.
	AdvertiseAddress string
	// DataDir holds who this controller is, beside its state. One process uses it at a time.
	DataDir string
	// Endpoints are the URLs of etcd's members, http or https.
	Endpoints []string
	// Prefix is what all keys begin with. Each cluster of controllers has its own.
	Prefix string
	// TLS is for https endpoints.
	TLS *tls.Config
	// User and Password are for an etcd with authentication. The user needs to read and write the prefix.
	User, Password string

	// LeaseTTL is after how long of silence a controller no longer leads; default 3 s. Shorter finds a dead leader
	// sooner and mistakes a busy etcd for one more often. It is rounded up to seconds; etcd permits no less than 2 s by
	// its defaults.
	LeaseTTL time.Duration
	// SnapshotEntries is how many entries the log has before it is cut behind a snapshot; more when the state is large.
	// Default 10,000.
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

// Validate reports all faults at once.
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

// Errors that say why a controller does not start, or ends. Each message carries the remedy.
var (
	// ErrForeign: the prefix, the data directory or the name belongs to somebody else.
	ErrForeign = errors.New("etcd: identity mismatch")
	// ErrSetBack: etcd has less than this controller has applied.
	ErrSetBack = errors.New("etcd was rolled back, or its keys were deleted")
)
