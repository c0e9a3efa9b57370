package dataplane

import (
	"fmt"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/extension"
	"github.com/naradctl/naradctl-plane/internal/health"
)

var _ extension.Ingress = (*Service)(nil)

// CheckAdmission returns why the service currently refuses producers, or a nil error.
func (s *Service) CheckAdmission() (health.Cause, error) {
	if err := s.disk.check(); err != nil {
		return health.DiskFull, err
	}
	if err := s.checkQueueSpace(); err != nil {
		return health.DiskFull, err
	}
	in := s.in
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.mu.broken != nil {
		return health.DiskError, in.mu.broken
	}
	// Brief refusals are ordinary backpressure.
	if since := in.mu.refusingSince; !since.IsZero() && time.Since(since) >= health.Grace &&
		in.mu.total.bytes+in.mu.refusedBytes > in.maxBytes {
		return health.IngressFull, fmt.Errorf("the ingress queue holds %d bytes, ingress_bytes is %d",
			in.mu.total.bytes, in.maxBytes)
	}
	return "", nil
}

// noteRefusal records that a request did not fit into the queue. The caller holds in.mu.
func (in *ingress) noteRefusal(bytes uint64) {
	if bytes > in.maxBytes {
		return // it would not fit into an empty queue either
	}
	in.mu.refusedBytes = bytes
	if in.mu.refusingSince.IsZero() {
		in.mu.refusingSince = time.Now()
	}
}

// retryLater refuses a request because of a temporary condition.
func retryLater(cause cluster.Cause, format string, args ...any) error {
	return cluster.Unavailable(cause, format, args...).RetryIn(time.Second)
}
