package cli

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
)

// retryAdvice has the remedy for each cause of a NO_LEADER error that outlasted the command's own retries.
var retryAdvice = map[cluster.Cause]string{
	cluster.CauseNoQuorum:          "a quorum of controllers must be up and connected",
	cluster.CauseLeaderUnreachable: "check the network between the controllers",
	cluster.CauseEtcdUnavailable:   "check etcd and the controllers' connection to it",
	cluster.CauseBusy:              "retry with a longer --timeout",
	cluster.CauseStarting:          "retry when the daemon is ready; its /readyz shows what it is waiting for",
	cluster.CauseStopping:          "retry, or use another address",
	cluster.CauseDiskFull:          "free disk space on that host",
}

// explainUnavailable adds the cause and a remedy to a NO_LEADER error. Older servers send no cause.
func (a *app) explainUnavailable(err error) error {
	cause := cluster.AsError(err).Cause
	advice := cmp.Or(retryAdvice[cause], fmt.Sprintf("retry, or run %q", cmdline.Status))
	if !a.toAgents {
		advice += "; asked: " + strings.Join(a.addrs, ", ")
	}
	return fmt.Errorf("%w (cause: %s; %s)", err, cmp.Or(cause, "not reported"), advice)
}
