package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/naradctl/naradctl-plane/cmd/naradctl-plane/internal/router"
	"github.com/naradctl/naradctl-plane/cmd/naradctl-plane/internal/router/keeper"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/host/kept"
	"github.com/naradctl/naradctl-plane/internal/host/textfile"
	"github.com/naradctl/naradctl-plane/internal/listen"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/proto/naradnode/v1/nodev1connect"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// keeperInstallation is one run of "routes --keep-address".
type keeperInstallation struct {
	keptAddress
	agent  *localAgent
	config keeper.Config
	// previous is the unit that was installed before, if any.
	previous string
}

// install installs the proxy or changes its flags. allow is empty unless --allow was given.
func (k keptAddress) install(cmd *cobra.Command, allow listen.Networks, args []string) error {
	ctx := cmd.Context()
	in, err := k.newInstallation(cmd, allow)
	if err != nil {
		return err
	}
	// A proxy keeps running after the topic is gone or the host has left the cluster. Only a first installation or a
	// change of the connection flags therefore needs a controller.
	connects := in.previous == "" || hasConnectionFlags(cmd)
	var p *planev1.Partition
	if connects {
		if p, err = k.routedService(ctx, args); err != nil { // this also tests the connection that the unit will use
			return err
		}
	}
	running, _ := kept.Read(kept.RunDir, k.Topic, k.Index) // it is empty unless a proxy runs
	local, err := in.agent.find(ctx, k.Partition())
	switch {
	case err == nil:
		err = in.planBeforeMove(ctx, local.GetService())
	case cluster.ReasonOf(err) == cluster.ReasonNotFound || len(running.Backends) > 0:
		err = in.planAfterMove(ctx, p)
	}
	if err != nil {
		return err
	}
	forwards := local == nil && in.previous == ""
	ready := func(s kept.Status) bool { return (s.Following || !connects) && (len(s.Backends) > 0 || !forwards) }
	if err := in.apply(ctx, running, ready); err != nil {
		return err
	}
	cmdline.Fprintf(k.stderr, "note: once this host forwards, %s\n", listen.KeepCosts)
	cmdline.Fprintf(k.stderr, "note: an application that trusts private addresses, such as a mail relay, will trust "+
		"every forwarded client\n")
	cmdline.Fprintf(k.stderr, "note: the new host's firewall must admit this host. Unix sockets are not forwarded\n")
	return k.show()
}

// newInstallation combines the installed unit with the command's flags.
func (k keptAddress) newInstallation(cmd *cobra.Command, allow listen.Networks) (*keeperInstallation, error) {
	text, err := textfile.Read(k.UnitPath())
	in := &keeperInstallation{keptAddress: k, config: keeper.NewConfig(), previous: string(text)}
	if err == nil {
		in.config, err = keeper.ParseUnit(in.previous)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("read %s: %w: correct it, or remove the proxy with: %s", k.UnitPath(), err,
			listen.KeepCommand(k.Partition(), "--remove"))
	}
	if len(allow) > 0 {
		in.config.Allow, in.config.AllowFrom = allow, keeper.AllowFromFlag
	}
	if err := applyKeeperFlags(&in.config, cmd, k.addrs); err != nil {
		return nil, err
	}
	in.agent = &localAgent{app: k.app, dataDir: in.config.Environment[agentDirVariable]}
	return in, nil
}

// needsAllow returns the error that asks for --allow. why explains why the clients' networks cannot be inferred.
func (in *keeperInstallation) needsAllow(why string) error {
	return cluster.Errorf(cluster.ReasonBlocked, "the proxy of %s needs --allow, because %s: name the networks of "+
		`its clients ("all" also admits clients that are refused now), as in: %s`, in.Partition(), why,
		listen.KeepCommand(in.Partition(), "--allow", "NETWORK"))
}

// planBeforeMove configures the proxy of a service that is still on this host. The proxy takes the service's addresses
// and, unless --allow was given, the client networks that the service admits.
func (in *keeperInstallation) planBeforeMove(ctx context.Context, s *planev1.Service) error {
	req := &nodev1.PlanForwardingRequest{Partition: s.GetPartition()}
	plan, err := callSocket(ctx, in.agent, nodev1connect.NewForwardingServiceClient,
		nodev1connect.ForwardingServiceClient.PlanForwarding, req)
	if err != nil {
		return err
	}
	if len(plan.GetObstacles()) > 0 {
		return cluster.Errorf(cluster.ReasonBlocked, "the addresses of %s cannot be kept yet: first %s",
			in.Partition(), strings.Join(plan.GetObstacles(), ", and "))
	}
	in.config.Node, in.config.Addresses = s.GetNodeId(), plan.GetAddresses()
	if len(plan.GetOmitted()) > 0 {
		cmdline.Fprintf(in.stderr, "warning: %s\n", listen.OmittedNote(plan.GetOmitted()))
	}
	return in.chooseNetworks(ctx, plan)
}

func (in *keeperInstallation) chooseNetworks(ctx context.Context, plan *nodev1.PlanForwardingResponse) error {
	named, err := listen.ParseNetworks(plan.GetAllow())
	switch {
	case err != nil:
		return err
	case in.config.AllowFrom == keeper.AllowFromFlag:
		if len(named) > 0 && !named.Covers(in.config.Allow) {
			cmdline.Fprintf(in.stderr, "warning: --allow admits clients that %s refuses now: that file names only %s\n",
				plan.GetRulesFile(), strings.Join(named.List(), ", "))
		} else if problem := plan.GetRulesProblem(); problem != "" {
			cmdline.Fprintf(in.stderr, "warning: --allow may admit clients that are refused now, because %s\n", problem)
		}
	case len(named) == 0:
		return in.needsAllow(cmp.Or(plan.GetRulesProblem(), "this host's agent is too old to report the access rules"))
	default:
		if plan.GetPublished() {
			if err := in.checkFirewall(ctx); err != nil {
				return err
			}
		}
		in.config.Allow, in.config.AllowFrom = named, keeper.AllowFromService
	}
	if file := plan.GetRulesFile(); file != "" {
		cmdline.Fprintf(in.stderr,
			"note: later edits of %s are not followed: to change whom the proxy admits, run this "+
				"command again with --allow\n", file)
	}
	return nil
}

// checkFirewall demands --allow if the chain DOCKER-USER has a custom rule. Such rules match only packets that the host
// routes to containers, so the proxy's clients would bypass them. An unreadable firewall only causes a warning.
func (in *keeperInstallation) checkFirewall(ctx context.Context) error {
	rule, err := keeper.DockerUserRule(ctx)
	if rule != "" {
		return in.needsAllow(fmt.Sprintf("its clients bypass the firewall chain DOCKER-USER, which has the rule %q",
			rule))
	}
	if err != nil {
		cmdline.Fprintf(in.stderr,
			"warning: cannot read the firewall chain DOCKER-USER (%v): forwarded clients bypass "+
				"any rule that limits published ports, so repeat such limits with --allow\n", err)
	}
	return nil
}

// planAfterMove configures the proxy of a service that has left this host. An installed proxy keeps its addresses, and
// a new proxy takes the ports that p has on its owner.
func (in *keeperInstallation) planAfterMove(ctx context.Context, p *planev1.Partition) error {
	switch unknown := in.config.AllowFrom == ""; {
	case unknown && in.previous == "":
		return cluster.NotFound("%s is not on this host: run the command on its owner's host before it moves; if it "+
			`has left this host, name the networks of its clients ("all" also admits clients that were `+
			`refused before), as in: %s`, in.Partition(),
			listen.KeepCommand(in.Partition(), "--allow", "NETWORK"))
	case unknown:
		return in.needsAllow("it still admits all clients, and the service's access rules have left this host")
	case in.previous != "":
		return nil
	}
	local, err := in.agent.services(ctx)
	if err != nil {
		return err
	}
	in.config.Node = local.GetNodeId()
	served, err := in.servedAddresses(ctx, p)
	if err != nil {
		return err
	}
	for _, address := range served {
		_, port, _ := net.SplitHostPort(address) // the agent has joined them
		probe, err := net.Listen("tcp", ":"+port)
		if err != nil {
			return cluster.Errorf(cluster.ReasonBlocked, "port %s of %s cannot be kept: %v", port, in.Partition(), err)
		}
		_ = probe.Close()
		in.config.Addresses = append(in.config.Addresses, ":"+port)
	}
	cmdline.Fprintf(in.stderr,
		"warning: %s is on another host, so the proxy takes its present TCP ports on all addresses "+
			"of this host, and its access rules are not checked: admitted clients get this host's access\n",
		in.Partition())
	return nil
}

// servedAddresses asks a partition's owner where other hosts reach the service.
func (in *keeperInstallation) servedAddresses(ctx context.Context, p *planev1.Partition) ([]string, error) {
	ctx, cancel := context.WithTimeout(ctx, in.timeout)
	defer cancel()
	c, err := in.connect()
	if err != nil {
		return nil, err
	}
	addresses, err := router.ServedAddresses(ctx, c, p)
	if err != nil {
		return nil, fmt.Errorf("find the ports of %s: %w", in.Partition(), err)
	}
	return addresses, nil
}

// apply starts the new unit, unless the proxy already runs with it. A failure restores the previous state.
func (in *keeperInstallation) apply(ctx context.Context, running kept.Status, ready func(kept.Status) bool) error {
	program, err := os.Executable()
	if err != nil {
		return err
	}
	unit := in.UnitText(program, in.config)
	if unit == in.previous && in.IsCurrent(ctx, running) {
		return nil
	}
	err = in.Start(ctx, unit, ready)
	in.warnDisconnected(running)
	switch ctx := context.WithoutCancel(ctx); {
	case err == nil:
		return nil
	case in.previous == "":
		return errors.Join(fmt.Errorf("the proxy is not installed: %w", err), in.Uninstall(ctx))
	default:
		restored := in.Start(ctx, in.previous, func(kept.Status) bool { return true })
		return errors.Join(fmt.Errorf("the proxy keeps its previous flags: %w", err), restored)
	}
}

// applyKeeperFlags copies the command's connection settings and proxy limits, from flags or the environment, into c.
// The unit then reaches the cluster in the same way as the command.
func applyKeeperFlags(c *keeper.Config, cmd *cobra.Command, addrs []string) (err error) {
	for _, name := range slices.Concat(connectionFlags, []string{"hold-timeout", "max-connections"}) {
		value := os.Getenv(variableOf(name))
		if flag := cmd.Flags().Lookup(name); flag != nil && flag.Changed {
			value = flag.Value.String()
		} else if flag == nil || value == "" {
			continue
		}
		if name == "addr" {
			value = strings.Join(addrs, ",")
		} else if isFile := strings.HasPrefix(name, "tls-") || name == "token-file"; isFile && value != "" {
			if value, err = filepath.Abs(value); err != nil {
				return err
			}
		}
		c.Flags[name] = value
	}
	for _, name := range []string{agentDirVariable, "XDG_CONFIG_HOME"} {
		if value := os.Getenv(name); value != "" {
			c.Environment[name] = value
		}
	}
	return nil
}

const agentDirVariable = "NARADPLANE_AGENT_DATA_DIR"
