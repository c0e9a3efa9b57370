package cli

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// restartWait bounds the stop and the start of one service, unless --timeout was given.
const restartWait = 15 * time.Minute

func (a *app) storeRestartCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "restart TOPIC[/INDEX]",
		Short: "Restart a service, for example after an upgrade",
		Long: `Stop a service cleanly, start it again, and wait until it serves. Its clients are disconnected. Use this
after a package upgrade, or for a setting that needs a restart: after a move, systemctl controls a
service only if it was adopted with --keep-unit. A service that is down is started without waiting for
the agent's next try.

The partitions of a topic are restarted one at a time, and the first failure ends the command. A
partition that is moving is refused. So is a service that is stopped during maintenance.

If the service does not start, the command prints the error and exits with code 3, and the agent keeps
trying. The default --timeout is 15m for each partition. Ctrl-C stops waiting, not the restart.`,
		Example: `  naradctl-plane store restart shop
  naradctl-plane store restart shards/3`,
		RunE: func(cmd *cobra.Command, args []string) error {
			if strings.Contains(args[0], "/") {
				return onPartition(func(cmd *cobra.Command, p *planev1.Partition) error {
					return a.restart(cmd.Context(), p.GetTopic(), p.GetIndex())
				})(cmd, args)
			}
			m, err := call(cmd.Context(), a, clients.DescribeTopic, &planev1.DescribeTopicRequest{Name: args[0]})
			for index := uint32(0); err == nil && index < m.GetTopic().GetPartitions(); index++ {
				err = a.restart(cmd.Context(), args[0], index)
			}
			return err
		},
	}
	a.clientFlags(cmd)
	return cmd
}

func (a *app) restart(ctx context.Context, topic string, index uint32) error {
	name, timeout := cluster.FormatPartition(topic, index), restartWait
	if a.timeoutSet {
		timeout = a.timeout
	}
	cmdline.Fprintf(a.stderr, "restarting %s\n", name)
	req := &planev1.RestartPartitionRequest{Topic: topic, Index: index}
	deadline := time.Now().Add(timeout)
	m, err := callWithin(ctx, a, timeout, clients.RestartPartition, req)
	// Any error close to the deadline counts as a timeout, because the server's copy of the deadline may expire first.
	if err != nil && time.Until(deadline) < timeout/10 {
		return withCode(codeTimeout, fmt.Errorf("stopped waiting after %s; %s may still be restarting (see: %s): %w",
			timeout, name, cmdline.Status, err))
	}
	if err != nil {
		return err
	}
	return a.print(m, func(w io.Writer) {
		if m.GetWasDown() {
			cmdline.Fprintf(w, "started %s on %s, which was down, in %s\n", name, m.GetNodeId(),
				duration(m.GetDuration()))
			return
		}
		cmdline.Fprintf(w, "restarted %s on %s in %s\n", name, m.GetNodeId(), duration(m.GetDuration()))
	})
}
