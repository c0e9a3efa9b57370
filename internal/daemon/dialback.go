package daemon

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/controller"
	"github.com/naradctl/naradctl-plane/internal/rpc/dial"
	"github.com/naradctl/naradctl-plane/internal/rpc/mtls"
)

// controllersHeader sends the controllers' addresses to a dialled agent, in case all addresses that it knows are
// outdated.
const controllersHeader = "Naradplane-Controllers"

// dialer returns a probe that calls a daemon at its advertised address as a peer would: on a new connection,
// with mutual TLS. controllers returns the controller addresses to send.
func dialer(
	creds *mtls.Credentials, controllers func(controller.Daemon) []string,
) func(context.Context, controller.Daemon) (time.Time, error) {
	transport := dial.HTTP1(creds.Client(), 2*time.Second, 0)
	transport.DisableKeepAlives = true
	client := &http.Client{Transport: transport, CheckRedirect: func(*http.Request, []*http.Request) error {
		return http.ErrUseLastResponse
	}}
	return func(ctx context.Context, d controller.Daemon) (time.Time, error) {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, creds.Scheme()+"://"+d.Address+"/healthz", nil)
		if err != nil {
			return time.Time{}, err
		}
		req.Header.Set(controllersHeader, strings.Join(controllers(d), ","))
		resp, err := client.Do(req)
		if err != nil {
			if bad, ok := errors.AsType[*tls.CertificateVerificationError](err); ok &&
				len(bad.UnverifiedCertificates) > 0 {
				return bad.UnverifiedCertificates[0].NotAfter, bad.Err
			}
			return time.Time{}, withoutAddress(err)
		}
		defer func() { _ = resp.Body.Close() }() // a read-only body
		return certificateEnd(resp.TLS), identify(resp, d)
	}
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

// certificateEnd returns the earliest expiry in a peer's certificate chain, or zero without TLS.
func certificateEnd(s *tls.ConnectionState) (end time.Time) {
	if s == nil || len(s.VerifiedChains) == 0 {
		return end
	}
	for _, c := range s.VerifiedChains[0] {
		if end.IsZero() || c.NotAfter.Before(end) {
			end = c.NotAfter
		}
	}
	return end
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
