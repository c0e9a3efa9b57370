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
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/naradctl/naradctl-plane/cmd/naradctl-plane/internal/router"
	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/host/atomicfile"
	"github.com/naradctl/naradctl-plane/internal/host/hostcmd"
	"github.com/naradctl/naradctl-plane/internal/host/kept"
	"github.com/naradctl/naradctl-plane/internal/host/textfile"
	"github.com/naradctl/naradctl-plane/internal/listen"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/proto/naradnode/v1/nodev1connect"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// keeperStartWait is how long a new unit may take to receive the routes.
const keeperStartWait = 30 * time.Second

// installation is one run of "routes --keep-address".
type installation struct {
	keptAddress
	agent  *localAgent
	config keeperConfig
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
	running, _ := kept.Read(kept.RunDir, k.topic, k.index) // it is empty unless a proxy runs
	local, err := in.agent.find(ctx, k.partition())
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
func (k keptAddress) newInstallation(cmd *cobra.Command, allow listen.Networks) (*installation, error) {
	text, err := textfile.Read(k.unitPath())
	in := &installation{keptAddress: k, config: newKeeperConfig(), previous: string(text)}
	if err == nil {
		in.config, err = parseKeeperUnit(in.previous)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("read %s: %w: correct it, or remove the proxy with: %s", k.unitPath(), err,
			listen.KeepCommand(k.partition(), "--remove"))
	}
	if len(allow) > 0 {
		in.config.allow, in.config.allowFrom = allow, allowFromFlag
	}
	if err := in.config.applyFlags(cmd, k.addrs); err != nil {
		return nil, err
	}
	in.agent = &localAgent{app: k.app, dataDir: in.config.environment[agentDirVariable]}
	return in, nil
}

// needsAllow returns the error that asks for --allow. why explains why the clients' networks cannot be inferred.
func (in *installation) needsAllow(why string) error {
	return cluster.Errorf(cluster.ReasonBlocked, "the proxy of %s needs --allow, because %s: name the networks of "+
		`its clients, or "all", as in: %s`, in.partition(), why,
		listen.KeepCommand(in.partition(), "--allow", "NETWORK"))
}

// planBeforeMove configures the proxy of a service that is still on this host. The proxy takes the service's addresses
// and, unless --allow was given, the client networks that the service admits.
func (in *installation) planBeforeMove(ctx context.Context, s *planev1.Service) error {
	req := &nodev1.PlanForwardingRequest{Partition: s.GetPartition()}
	plan, err := callSocket(ctx, in.agent, nodev1connect.NewForwardingServiceClient,
		nodev1connect.ForwardingServiceClient.PlanForwarding, req)
	if err != nil {
		return err
	}
	if len(plan.GetObstacles()) > 0 {
		return cluster.Errorf(cluster.ReasonBlocked, "the addresses of %s cannot be kept yet: first %s",
			in.partition(), strings.Join(plan.GetObstacles(), ", and "))
	}
	in.config.node, in.config.addresses = s.GetNodeId(), plan.GetAddresses()
	if len(plan.GetOmitted()) > 0 {
		cmdline.Fprintf(in.stderr, "warning: %s\n", listen.OmittedNote(plan.GetOmitted()))
	}
	return in.chooseNetworks(ctx, plan)
}

func (in *installation) chooseNetworks(ctx context.Context, plan *nodev1.PlanForwardingResponse) error {
	named, err := listen.ParseNetworks(plan.GetAllow())
	switch {
	case err != nil:
		return err
	case in.config.allowFrom == allowFromFlag:
		if len(named) > 0 && !named.Covers(in.config.allow) {
			cmdline.Fprintf(in.stderr, "warning: --allow admits clients that %s refuses now: that file names only %s\n",
				plan.GetRulesFile(), strings.Join(named.List(), ", "))
		}
	case len(named) == 0:
		return in.needsAllow(cmp.Or(plan.GetRulesProblem(), "this host's agent is too old to report the access rules"))
	default:
		if plan.GetPublished() {
			if err := in.checkFirewall(ctx); err != nil {
				return err
			}
		}
		in.config.allow, in.config.allowFrom = named, allowFromService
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
func (in *installation) checkFirewall(ctx context.Context) error {
	rule, err := dockerUserRule(ctx, firewallPrograms(), listFirewall)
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
func (in *installation) planAfterMove(ctx context.Context, p *planev1.Partition) error {
	switch unknown := in.config.allowFrom == ""; {
	case unknown && in.previous == "":
		return cluster.NotFound("%s is not on this host: run the command on its owner's host before it moves; if it "+
			`has left this host, name the networks of its clients, or "all", as in: %s`, in.partition(),
			listen.KeepCommand(in.partition(), "--allow", "NETWORK"))
	case unknown:
		return in.needsAllow("it still admits all clients, and the service's access rules have left this host")
	case in.previous != "":
		return nil
	}
	local, err := in.agent.services(ctx)
	if err != nil {
		return err
	}
	in.config.node = local.GetNodeId()
	served, err := in.servedAddresses(ctx, p)
	if err != nil {
		return err
	}
	for _, address := range served {
		_, port, _ := net.SplitHostPort(address) // the agent has joined them
		probe, err := net.Listen("tcp", ":"+port)
		if err != nil {
			return cluster.Errorf(cluster.ReasonBlocked, "port %s of %s cannot be kept: %v", port, in.partition(), err)
		}
		_ = probe.Close()
		in.config.addresses = append(in.config.addresses, ":"+port)
	}
	cmdline.Fprintf(in.stderr,
		"warning: %s is on another host, so the proxy takes its present TCP ports on all addresses "+
			"of this host, and its access rules are not checked: admitted clients get this host's access\n",
		in.partition())
	return nil
}

// servedAddresses asks a partition's owner where other hosts reach the service.
func (in *installation) servedAddresses(ctx context.Context, p *planev1.Partition) ([]string, error) {
	ctx, cancel := context.WithTimeout(ctx, in.timeout)
	defer cancel()
	c, err := in.connect()
	if err != nil {
		return nil, err
	}
	addresses, err := router.ServedAddresses(ctx, c, p)
	if err != nil {
		return nil, fmt.Errorf("find the ports of %s: %w", in.partition(), err)
	}
	return addresses, nil
}

// apply starts the new unit, unless the proxy already runs with it. A failure restores the previous state.
func (in *installation) apply(ctx context.Context, running kept.Status, ready func(kept.Status) bool) error {
	program, err := os.Executable()
	if err != nil {
		return err
	}
	unit := in.unitText(program, in.config)
	if unit == in.previous && in.isCurrent(ctx, running) {
		return nil
	}
	err = in.start(ctx, unit, ready)
	in.warnDisconnected(running)
	switch ctx := context.WithoutCancel(ctx); {
	case err == nil:
		return nil
	case in.previous == "":
		return errors.Join(fmt.Errorf("the proxy is not installed: %w", err), in.uninstall(ctx))
	default:
		restored := in.start(ctx, in.previous, func(kept.Status) bool { return true })
		return errors.Join(fmt.Errorf("the proxy keeps its previous flags: %w", err), restored)
	}
}

// isCurrent reports whether the proxy is enabled, and has started since its unit was written. An interrupted command
// may have replaced only the file.
func (k keptAddress) isCurrent(ctx context.Context, running kept.Status) bool {
	file, err := os.Stat(k.unitPath())
	return err == nil && running.Since.After(file.ModTime()) && systemctl(ctx, "is-active", k.unit()) == nil &&
		systemctl(ctx, "is-enabled", k.unit()) == nil
}

// start installs the unit, and waits until its process has published a status that is ready.
func (k keptAddress) start(ctx context.Context, unit string, ready func(kept.Status) bool) error {
	if err := atomicfile.Replace(k.unitPath(), []byte(unit), 0o644); err != nil {
		return err
	}
	began := time.Now()
	for _, verb := range []string{"enable", "restart"} { // enable also reloads the units
		if err := systemctl(ctx, verb, k.unit()); err != nil {
			return err
		}
	}
	if err := atomicfile.SyncDir(filepath.Join(hostcmd.UnitDir, "multi-user.target.wants")); err != nil {
		return err
	}
	for {
		s, err := kept.Read(kept.RunDir, k.topic, k.index)
		if err == nil && s.Since.After(began) && ready(s) {
			return nil
		}
		if time.Since(began) > keeperStartWait || !backoff.Sleep(ctx, 50*time.Millisecond) {
			return fmt.Errorf("it did not start, or did not receive the routes; see: %s",
				cmdline.New("journalctl", "-u", k.unit()))
		}
	}
}
