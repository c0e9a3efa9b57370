package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"net/http"
	"os"
	"syscall"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"github.com/spf13/cobra"

	"github.com/naradctl/naradctl-plane/client"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/extension"
	"github.com/naradctl/naradctl-plane/internal/host/datadir"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/proto/naradnode/v1/nodev1connect"
)

// packagedAgentDir is the data directory that the agent's systemd unit sets.
const packagedAgentDir = "/var/lib/naradctl-plane/agent"

// localAgent runs the commands that reach the agent on this host through its socket.
type localAgent struct {
	*app
	dataDir string
}

func (a *app) storeLocalCommand() *cobra.Command {
	l := &localAgent{app: a}
	cmd := &cobra.Command{Use: "local", Short: "See and take back this host's services, without the controllers"}
	a.outputFlag(cmd)
	cmd.PersistentFlags().StringVar(&l.dataDir, "data-dir", "",
		"the agent's data directory (default: $NARADPLANE_AGENT_DATA_DIR, or "+packagedAgentDir+")")
	cmd.AddCommand(&cobra.Command{
		Use:   "list",
		Short: "List this host's services",
		Long: `List the services that the agent on this host manages, with their states, addresses and directories. The
command needs root and a running agent, but no controller and no certificate.`,
		Example: "  sudo naradctl-plane store local list",
		RunE:    func(cmd *cobra.Command, _ []string) error { return l.list(cmd.Context()) },
	}, &cobra.Command{
		Use:   "release TOPIC[/INDEX]",
		Short: "Take a service on this host back from its agent",
		Long: `Take a service back from the agent on this host. The command needs root and a running agent, but no
controller. A running service keeps running. From then on the agent neither starts nor stops the
service, and refuses to move or delete it, also after a reboot. The command prints how to make the
server start at boot.

When the controllers are back, status asks you to finish with "store release". To have the service
managed again, adopt it after that.

A service that a move has frozen is refused, because another host may have taken it over.`,
		Example: "  sudo naradctl-plane store local release shop",
		RunE:    func(cmd *cobra.Command, args []string) error { return l.release(cmd.Context(), args[0]) },
	})
	return cmd
}

// suggestLocal adds the advice to run "store local list" if err means that no controller or no leader is available.
func suggestLocal(err error) error {
	unreachable, ok := errors.AsType[*client.UnreachableError](err)
	if ok && unreachable.Party == "controller" || cluster.ReasonOf(err) == cluster.ReasonNoLeader {
		return cmdline.Errorf("%w\nto see a host's services without the controllers, run there: sudo %s", err,
			cmdline.StoreLocalList)
	}
	return err
}

// callLocal makes one call on the agent's socket. Its error names the remedy if the agent cannot be reached.
func callLocal[Q, R any](
	ctx context.Context, l *localAgent, method func(nodev1connect.LocalServiceClient, context.Context, Q) (R, error),
	req Q,
) (R, error) {
	return callSocket(ctx, l, nodev1connect.NewLocalServiceClient, method, req)
}

// callSocket is callLocal for any service on that socket.
func callSocket[C, Q, R any](
	ctx context.Context, l *localAgent, newClient func(*connect.Client) C,
	method func(C, context.Context, Q) (R, error), req Q,
) (R, error) {
	dir := cmp.Or(l.dataDir, os.Getenv("NARADPLANE_AGENT_DATA_DIR"), packagedAgentDir)
	transport := &http.Transport{
		DisableKeepAlives: true,
		DialContext:       func(ctx context.Context, _, _ string) (net.Conn, error) { return datadir.Dial(ctx, dir) },
	}
	ctx, cancel := context.WithTimeout(ctx, openWait)
	defer cancel()
	agent := connect.NewClient(connecthttp.NewTransport(&http.Client{Transport: transport}, "http://localhost"))
	res, err := method(newClient(agent), ctx, req)
	switch {
	case errors.Is(err, fs.ErrPermission):
		return res, fmt.Errorf("you may not open %s: run the command with sudo", dir)
	case errors.Is(err, fs.ErrNotExist), errors.Is(err, syscall.ECONNREFUSED), errors.Is(err, syscall.ENOTDIR):
		return res, fmt.Errorf("no agent with stores answers in %s: it is stopped, waits for disk space, is older "+
			"than 0.6, or has another --data-dir; see: systemctl status naradctl-plane-agent", dir)
	}
	return res, wire.ErrorFromConnect(err)
}

func (l *localAgent) services(ctx context.Context) (*nodev1.ListLocalServicesResponse, error) {
	return callLocal(ctx, l, nodev1connect.LocalServiceClient.ListLocalServices, &nodev1.ListLocalServicesRequest{})
}

func (l *localAgent) list(ctx context.Context) error {
	m, err := l.services(ctx)
	if err != nil {
		return err
	}
	return l.print(m, func(w io.Writer) {
		if len(m.GetServices()) == 0 {
			cmdline.Fprintf(w, "node %s has no services\n", m.GetNodeId())
			return
		}
		row(w, append([]any{"PARTITION", "STORE", "STATE", "ADDRESS", "DIRECTORY"}, l.more("VERSION", "LOG")...)...)
		for _, local := range m.GetServices() {
			s := local.GetService()
			row(w, append([]any{partitionName(s.GetPartition()), local.GetStore(), local.GetState(),
				orDash(s.GetAddress()), s.GetDirectory()}, l.more(orDash(s.GetVersion()), orDash(s.GetLog()))...)...)
		}
		for _, local := range m.GetServices() {
			if s := local.GetService(); s.GetProblem() != "" {
				cmdline.Fprintf(w, "%s: %s\n", partitionName(s.GetPartition()), s.GetProblem())
			}
		}
		switch {
		case m.GetControllersProblem() == "":
		case m.GetOfflineStart():
			cmdline.Fprintln(w, "no controller answers; the agent still starts and restarts its services")
		default:
			cmdline.Fprintln(w, "no controller answers, and the agent starts no service until one does; to run one "+
				"yourself: "+cmdline.StoreLocalRelease.With("TOPIC").String())
		}
	})
}

// find returns the only service that a topic's or a partition's name refers to.
func (l *localAgent) find(ctx context.Context, name string) (*nodev1.ManagedService, error) {
	m, err := l.services(ctx)
	if err != nil {
		return nil, err
	}
	var found []*nodev1.ManagedService
	for _, local := range m.GetServices() {
		if p := local.GetService().GetPartition(); name == p.GetTopic() || name == partitionName(p) {
			found = append(found, local)
		}
	}
	switch len(found) {
	case 0:
		return nil, cluster.NotFound("node %s has no service %q; see: %s", m.GetNodeId(), name,
			cmdline.StoreLocalList).WithRemedy(cluster.SeeMessage)
	case 1:
		return found[0], nil
	}
	return nil, withCode(codeUsage, fmt.Errorf("node %s has %d partitions of %s: name one, such as %s",
		m.GetNodeId(), len(found), name, partitionName(found[0].GetService().GetPartition())))
}

func (l *localAgent) release(ctx context.Context, name string) error {
	local, err := l.find(ctx, name)
	if err != nil {
		return err
	}
	p := local.GetService().GetPartition()
	m, err := callLocal(ctx, l, nodev1connect.LocalServiceClient.ReleaseLocalService,
		&nodev1.ReleaseLocalServiceRequest{Partition: p})
	if err != nil {
		return err
	}
	return l.print(m, func(w io.Writer) {
		cmdline.Fprintf(w, "%s is released: %s\n", partitionName(p), m.GetDirectory())
		printSteps(w, "", m.GetSteps())
		if local.GetState() == string(extension.ServiceDown) {
			cmdline.Fprintln(w, "it is not running, and the agent no longer starts it: start it yourself")
		}
		cmdline.Fprintf(w, "once a controller answers, finish with: %s\n", cmdline.StoreRelease.With(p.GetTopic()))
	})
}
