package cli

import (
	"context"
	"slices"
	"time"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/mtls"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

const (
	// joinTimeout bounds the search for a leader that admits a new controller.
	joinTimeout = time.Minute
	// joinAttemptTimeout bounds a request to a single controller.
	joinAttemptTimeout = 5 * time.Second
)

// joinCluster implements daemon.JoinFunc with the retries and error advice of any other command.
//
// Each controller checks access against its local state, and a lagging controller may not know of a recent admission. A
// denial is therefore final only when all controllers have denied the request, or at the timeout.
func joinCluster(ctx context.Context, addresses []string, creds *mtls.Credentials,
	req *planev1.AddControllerRequest) (*planev1.AddControllerResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	ask := func(timeout time.Duration, addresses ...string) (*planev1.AddControllerResponse, error) {
		a := &app{addrs: addresses, timeout: timeout, creds: creds, joining: true}
		defer a.close()
		return call(ctx, a, clients.AddController, req)
	}
	res, firstErr := ask(joinTimeout, addresses...)
	if cluster.ReasonOf(firstErr) != cluster.ReasonForbidden {
		return res, firstErr
	}
	pending := slices.Clone(addresses)
	for ; len(pending) > 0 && backoff.Sleep(ctx, 100*time.Millisecond); pending = pending[1:] {
		res, err := ask(joinAttemptTimeout, pending[0])
		switch reason := cluster.ReasonOf(err); {
		case err != nil && (reason == 0 || reason == cluster.ReasonNoLeader):
			pending = append(pending, pending[0])
		case reason != cluster.ReasonForbidden:
			return res, err
		}
	}
	return nil, firstErr
}
