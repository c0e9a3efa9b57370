package driver

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"net/http"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	storev1 "github.com/naradctl/naradctl-plane/proto/naradstore/v1"
	"github.com/naradctl/naradctl-plane/proto/naradstore/v1/storev1connect"
)

const (
	dialTimeout     = 2 * time.Second
	maxMessageBytes = 2 * MaxSpecBytes // specs travel in base64
)

// Client calls a driver in another process. It implements Driver and the optional interfaces. Probe, Offer,
// Preflight, Inventory and Audit return errors.ErrUnsupported if the driver lacks them.
type Client struct {
	http     *http.Client
	service  storev1connect.StoreServiceClient
	optional storev1connect.OptionalServiceClient
	audit    storev1connect.AuditServiceClient
	sequence atomic.Uint64
	search   *sequenceSearch
	// features come from the latest successful Describe.
	features  atomic.Pointer[[]string]
	upstreams *endpoints
}

var _ Driver = (*Client)(nil)

// CheckAddress returns an error unless address is unix:/path or a loopback host:port. Drivers do not authenticate
// their callers, so they are never reached over a network.
func CheckAddress(address string) error {
	if path, ok := strings.CutPrefix(address, "unix:"); ok {
		if !filepath.IsAbs(path) {
			return fmt.Errorf("%q is not a valid address: the socket path must be absolute", address)
		}
		return nil
	}
	host, port, err := net.SplitHostPort(address)
	if err != nil || port == "" {
		return fmt.Errorf("%q is not a valid address: use unix:/path, or a loopback address such as 127.0.0.1:7600",
			address)
	}
	if ip := net.ParseIP(host); host != "localhost" && (ip == nil || !ip.IsLoopback()) {
		return fmt.Errorf(
			"%s is not on loopback: a driver runs on the agent's own host, at unix:/path or 127.0.0.1:port", address)
	}
	return nil
}

// Dial returns a client for an address that CheckAddress accepts. It connects on the first call. Sequence numbers
// start above after, which must be at least the highest number that any previous client used.
func Dial(address string, after uint64) (*Client, error) {
	if err := CheckAddress(address); err != nil {
		return nil, err
	}
	c := &Client{upstreams: &endpoints{}, search: &sequenceSearch{}, http: &http.Client{
		// Redirects and proxies could send a call to another host.
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		Transport: &http.Transport{
			DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
				return dialAddress(ctx, address)
			},
			DisableCompression: true, IdleConnTimeout: 10 * time.Second,
		},
	}}
	c.sequence.Store(after)
	transport := connecthttp.NewTransport(c.http, "http://localhost", connecthttp.WithProtoJSON(),
		connecthttp.WithReadMaxBytes(maxMessageBytes))
	c.service = storev1connect.NewStoreServiceClient(connect.NewClient(transport))
	c.optional = storev1connect.NewOptionalServiceClient(connect.NewClient(transport))
	c.audit = storev1connect.NewAuditServiceClient(connect.NewClient(transport))
	return c, nil
}

// Shutdown closes idle connections and replication streams.
func (c *Client) Shutdown() {
	c.http.CloseIdleConnections()
	c.upstreams.closeAll()
}

// callError names the failed call, and strips the protocol's prefix from the driver's own message.
func callError(call string, err error) error {
	var e *connect.Error
	switch {
	case err == nil:
		return nil
	case errors.As(err, &e) && e.IsRemote() && e.Code() == connect.CodeUnimplemented:
		return fmt.Errorf("%s: %w: %s", call, errors.ErrUnsupported, e.Message())
	case errors.As(err, &e) && e.IsRemote() && e.Message() != "":
		return fmt.Errorf("%s: driver error: %s", call, e.Message())
	}
	return fmt.Errorf("%s: %w", call, err)
}

// Describe implements Driver.
func (c *Client) Describe(ctx context.Context) (Description, error) {
	r, err := c.service.Describe(ctx, &storev1.DescribeRequest{})
	if err == nil {
		c.features.Store(&r.Features)
	}
	return Description{
		Version: r.GetVersion(), Needs: r.GetNeeds(), Started: r.GetStarted(), Address: r.GetAddress(),
	}, callError("describe", err)
}

// Open implements Driver.
func (c *Client) Open(ctx context.Context, p Partition, fresh bool) error {
	open := func(sequence uint64) error { return c.open(ctx, p, fresh, sequence) }
	if !fresh && !hasFiles(p.Directory) { // closing the partition could discard the only copy of deleted files
		return callError("open", c.numbered(p, open))
	}
	return callError("open", c.recovering(ctx, p, open))
}

func (c *Client) open(ctx context.Context, p Partition, fresh bool, sequence uint64) error {
	_, err := c.service.Open(ctx, &storev1.OpenRequest{
		Partition: p.Name, Directory: p.Directory, Sequence: sequence, Fresh: fresh,
	})
	return err
}

// OpenLate simulates an Open that a slow connection has delayed, by sending the lowest sequence number. The driver must
// refuse the call. OpenLate is intended for tests.
func (c *Client) OpenLate(ctx context.Context, p Partition) error {
	return callError("open", c.open(ctx, p, false, 1))
}

// Freeze implements Driver.
func (c *Client) Freeze(ctx context.Context, p Partition) (uint64, error) {
	var r *storev1.FreezeResponse
	err := c.numbered(p, func(sequence uint64) (err error) {
		r, err = c.service.Freeze(ctx, &storev1.FreezeRequest{
			Partition: p.Name, Directory: p.Directory, Sequence: sequence,
		})
		return err
	})
	return r.GetPosition(), callError("freeze", err)
}

// Close implements Driver.
func (c *Client) Close(ctx context.Context, p Partition) error {
	defer c.upstreams.close(p)
	err := c.recovering(ctx, p, func(sequence uint64) (err error) {
		_, err = c.service.Close(ctx, &storev1.CloseRequest{
			Partition: p.Name, Directory: p.Directory, Sequence: sequence,
		})
		return err
	})
	return callError("close", err)
}

// Check implements Driver.
func (c *Client) Check(ctx context.Context, p Partition) (uint64, error) {
	var r *storev1.CheckResponse
	err := c.recovering(ctx, p, func(sequence uint64) (err error) {
		r, err = c.service.Check(ctx, &storev1.CheckRequest{
			Partition: p.Name, Directory: p.Directory, Sequence: sequence,
		})
		return err
	})
	return r.GetPosition(), callError("check", err)
}

// Files implements Driver.
func (c *Client) Files(ctx context.Context, p Partition, hold time.Duration) (Files, error) {
	seconds := min(int64(math.Ceil(hold.Seconds())), math.MaxUint32)
	r, err := c.service.Files(ctx, &storev1.FilesRequest{
		Partition: p.Name, Directory: p.Directory, HoldSeconds: uint32(seconds),
	})
	return Files{Sealed: r.GetSealed(), Appended: r.GetAppended(), Omitted: r.GetOmitted()}, callError("files", err)
}
