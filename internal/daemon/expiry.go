package daemon

import (
	"context"
	"fmt"
	"sync"
	"time"

	"go.opentelemetry.io/otel/metric"
	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/internal/controller"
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
			o.Observe(c.Expiry().Unix())
			return nil
		}))
	if err != nil {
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

// warnOfExpiry logs if the certificate has expired or will soon, and reports whether it logged.
func warnOfExpiry(c *mtls.Credentials, now time.Time, log *zap.Logger) bool {
	end := c.Expiry()
	fields := []zap.Field{zap.String("file", c.Files().Cert), zap.Time("expires", end)}
	switch left := end.Sub(now); {
	case left <= 0:
		log.Error("the certificate has expired and new connections fail: replace the files; no restart is needed",
			fields...)
	case left <= controller.CertificateNotice:
		log.Warn("the certificate expires soon: replace the files; no restart is needed", fields...)
	default:
		return false
	}
	return true
}
