package daemon

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"go.opentelemetry.io/otel/metric"
	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/rpc/mtls"
)

// remindEvery is how often a daemon logs that its certificate is about to expire.
const remindEvery = 12 * time.Hour

// watchExpiry exports the certificate's expiry as a metric and logs warnings as it approaches, until end is
// called.
func watchExpiry(c *mtls.Credentials, prefix string, m metric.Meter, log *zap.Logger) (end func(), err error) {
	if c == nil {
		return func() {}, nil
	}
	_, err = m.Int64ObservableGauge(prefix+"_certificate_expiry_timestamp_seconds",
		metric.WithDescription("When this daemon's certificate expires, in Unix time."),
		metric.WithInt64Callback(func(_ context.Context, o metric.Int64Observer) error {
			o.Observe(c.Expiry().Certificate.Unix())
			return nil
		}))
	_, caErr := m.Int64ObservableGauge(prefix+"_ca_expiry_timestamp_seconds",
		metric.WithDescription("When the first CA above this daemon's certificate expires, in Unix time."),
		metric.WithInt64Callback(func(_ context.Context, o metric.Int64Observer) error {
			if end := c.Expiry().Issuer.Expires; !end.IsZero() {
				o.Observe(end.Unix())
			}
			return nil
		}))
	if err := errors.Join(err, caErr); err != nil {
		return nil, fmt.Errorf("register the certificate's metric: %w", err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() {
		tick := time.NewTicker(time.Minute)
		defer tick.Stop()
		for warned := (time.Time{}); ; {
			if now := time.Now(); now.Sub(warned) >= remindEvery && warnOfExpiry(c, now, log) {
				warned = now
			}
			select {
			case <-ctx.Done():
				return
			case <-tick.C:
			}
		}
	})
	return func() { cancel(); wg.Wait() }, nil
}

// warnOfExpiry logs if the certificate or its CA has expired or will soon, and reports whether it logged.
func warnOfExpiry(c *mtls.Credentials, now time.Time, log *zap.Logger) bool {
	warn := func(subject, remedy string, end time.Time, field zap.Field) {
		if end.After(now) {
			log.Warn(subject+" expires soon: "+remedy, field, zap.Time("expires", end))
		} else {
			log.Error(subject+" has expired and new connections fail: "+remedy, field, zap.Time("expires", end))
		}
	}
	e := c.Expiry()
	certificate, issuer := e.Due(now)
	if issuer {
		warn("the CA", "renew it, replace it in tls.ca and tls.cert, and restart", e.Issuer.Expires,
			zap.String("ca", e.Issuer.Name))
	}
	if certificate {
		warn("the certificate", "run setup again, or replace the files; no restart is needed", e.Certificate,
			zap.String("file", c.Files().Cert))
	}
	return certificate || issuer
}
