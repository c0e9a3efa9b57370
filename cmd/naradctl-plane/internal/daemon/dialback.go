package daemon

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"os"
	"strings"
	"sync/atomic"
	"time"
	"unicode"

	"github.com/naradctl/naradctl-plane/controller"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/health"
	"github.com/naradctl/naradctl-plane/internal/rpc/dial"
	"github.com/naradctl/naradctl-plane/internal/rpc/failover"
	"github.com/naradctl/naradctl-plane/internal/rpc/mtls"
)

// controllersHeader sends the controllers' addresses to a dialled agent, in case all addresses that it knows are
// outdated.
const controllersHeader = "Naradplane-Controllers"

// dialBackTimeout bounds one dial.
const dialBackTimeout = 2 * time.Second

// paddingHeader makes a dial and its answer larger than an Ethernet frame, so that a link that drops large packets
// fails the dial.
const paddingHeader = "Naradplane-Padding"

var padding = strings.Repeat("x", 1500)

// withPadding pads the answers to padded dials.
func withPadding(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/healthz" && r.Header.Get(paddingHeader) != "" {
			w.Header().Set(paddingHeader, padding)
		}
		next.ServeHTTP(w, r)
	})
}

var errNoAnswer = errors.New("connected, but no answer: the daemon hangs, or the network drops large packets (MTU)")

// dialer returns a probe that calls a daemon at its advertised address as a peer would: on a new connection,
// with mutual TLS. own returns the failover.ClusterHeader, and controllers the controller addresses to send.
func dialer(
	creds *mtls.Credentials, own func() string, controllers func(controller.Daemon) []string,
) func(context.Context, controller.Daemon) (cluster.Expiry, error) {
	transport := dial.HTTP1(creds.Client(), dialBackTimeout, 0)
	transport.DisableKeepAlives = true
	client := &http.Client{Transport: transport, CheckRedirect: func(*http.Request, []*http.Request) error {
		return http.ErrUseLastResponse
	}}
	return func(ctx context.Context, d controller.Daemon) (cluster.Expiry, error) {
		var connected atomic.Bool
		ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
			ConnectDone: func(_, _ string, err error) { connected.CompareAndSwap(false, err == nil) },
		})
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, creds.Scheme()+"://"+d.Address+"/healthz", nil)
		if err != nil {
			return cluster.Expiry{}, err
		}
		req.Header.Set(controllersHeader, strings.Join(controllers(d), ","))
		req.Header.Set(failover.ClusterHeader, own())
		req.Header.Set(paddingHeader, padding)
		resp, err := client.Do(req)
		if os.IsTimeout(err) && connected.Load() {
			return cluster.Expiry{}, errNoAnswer
		}
		if err != nil {
			if bad, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
				return creds.ExpiryOf(bad.UnverifiedCertificates), bad.Err
			}
			return cluster.Expiry{}, withoutAddress(err)
		}
		defer func() { _ = resp.Body.Close() }() // a read-only body
		var expiry cluster.Expiry
		if resp.TLS != nil {
			expiry = creds.ExpiryOf(resp.TLS.PeerCertificates)
		}
		// A daemon keeps the CA that it loaded at startup, which may be older than this controller's.
		var issuer cluster.Issuer
		if json.Unmarshal([]byte(resp.Header.Get(issuerHeader)), &issuer) == nil && resp.TLS != nil {
			expiry.Issuer = issuer
		}
		if stray := failover.StrayOf(resp); stray != nil && d.Node != "" {
			// Unlike a controller, an agent never founds a cluster, so the address must have been reused.
			return cluster.Expiry{}, stray
		}
		return expiry, cmp.Or(obstacleOf(resp), identify(resp, d))
	}
}

// obstacleHeader carries the percent-encoded reason why a daemon that answers a dial cannot start.
const obstacleHeader = "Naradplane-Obstacle"

// remedyHeader carries the health.Action that removes the obstacle, if one is known.
const remedyHeader = "Naradplane-Remedy"

// obstacleOf returns why the daemon that answered a dial cannot take part in the cluster, or nil.
func obstacleOf(resp *http.Response) error {
	if stray := failover.StrayOf(resp); stray != nil {
		return controller.Obstacle(stray.Error() + ", so it has probably started without its data directory: " +
			"stop it, mount its disk, and start it again")
	}
	if text, err := url.PathUnescape(resp.Header.Get(obstacleHeader)); err == nil && text != "" {
		lines := strings.FieldsFunc(strings.ToValidUTF8(text, "?"), unicode.IsControl)
		return health.WithRemedy(controller.Obstacle(strings.Join(lines, " ")),
			health.Remedy{Action: health.Action(resp.Header.Get(remedyHeader))})
	}
	return nil
}

// withoutAddress strips the method, URL and address from a transport error.
func withoutAddress(err error) error {
	if outer, ok := errors.AsType[*url.Error](err); ok {
		err = outer.Err
	}
	if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "dial" {
		err = op.Err
	}
	return err
}

// issuerHeader carries a daemon's cluster.Issuer, as JSON, in its answer to a dial.
const issuerHeader = "Naradplane-Issuer"

// withIssuer adds issuerHeader to the answers to dials.
func withIssuer(creds *mtls.Credentials, next http.Handler) http.Handler {
	if creds == nil {
		return next
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/healthz" && r.TLS != nil {
			if text, err := json.Marshal(creds.Expiry().Issuer); err == nil {
				w.Header().Set(issuerHeader, string(text))
			}
		}
		next.ServeHTTP(w, r)
	})
}

// healthResponse is the response body of /healthz and /readyz.
type healthResponse struct {
	Status  string   `json:"status"`
	Reasons []string `json:"reasons"`
	// Either Node or Controller names the daemon.
	Node       cluster.NodeID         `json:"node,omitempty"`
	Controller cluster.ControllerName `json:"controller,omitempty"`
}

// identify checks that the response came from d. Daemons of version 0.1 send no name, so any health response
// is accepted.
func identify(resp *http.Response, d controller.Daemon) error {
	var h healthResponse
	err := json.NewDecoder(io.LimitReader(resp.Body, 64<<10)).Decode(&h)
	switch {
	case resp.StatusCode != http.StatusOK:
		return fmt.Errorf("another service answers there, with %s", resp.Status)
	case err != nil || h.Status == "":
		return errors.New("another service answers there")
	case h.Node != "" && h.Node != d.Node:
		return fmt.Errorf("node %s answers there", h.Node)
	case h.Controller != "" && h.Controller != d.Controller:
		return fmt.Errorf("controller %s answers there", h.Controller)
	}
	return nil
}
