package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/naradctl/naradctl-plane/cmd/naradctl-plane/internal/router"
	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/host/atomicfile"
	"github.com/naradctl/naradctl-plane/internal/host/hostcmd"
	"github.com/naradctl/naradctl-plane/internal/host/kept"
	"github.com/naradctl/naradctl-plane/internal/listen"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/proto/naradnode/v1/nodev1connect"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// keeperStartWait is how long a new unit may take to receive the routes.
const keeperStartWait = 30 * time.Second

// keeperUnit is the proxy's unit. It runs as root only to read the host's credentials and to bind low ports.
const keeperUnit = `# Written by "naradctl-plane routes --keep-address", whose --remove deletes it.
[Unit]
Description=naradctl-plane proxy for the old addresses of %[1]s
After=network.target naradctl-plane-agent.service
ConditionFileIsExecutable=%[2]s
StartLimitIntervalSec=0

[Service]
ExecStart=%[3]s
%[4]sRestart=always
RestartSec=1s
User=root
RuntimeDirectory=%[5]s
RuntimeDirectoryPreserve=restart
StateDirectory=%[5]s
CapabilityBoundingSet=CAP_NET_BIND_SERVICE CAP_DAC_OVERRIDE
NoNewPrivileges=yes
ProtectSystem=strict
ProtectHome=read-only
PrivateDevices=yes
RestrictAddressFamilies=AF_INET AF_INET6 AF_UNIX

[Install]
WantedBy=multi-user.target
`

// keptAddress is one partition's proxy on this host.
type keptAddress struct {
	*app
	topic string
	index uint32
}

// keepFlags are the flags of "routes" that concern kept addresses.
type keepFlags struct {
	install, status, remove bool
	// node is set only in the unit's command line.
	node string
}

func (f *keepFlags) register(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.BoolVar(&f.install, "keep-address", false,
		"install a proxy on this host that keeps the service's present addresses working after it has moved")
	flags.BoolVar(&f.status, "status", false, "with --keep-address: show the proxy, and which clients still use it")
	flags.BoolVar(&f.remove, "remove", false, "with --keep-address: remove the proxy, which ends its connections")
	flags.StringVar(&f.node, "kept-by", "", "listen only while the service is on another node than this one")
	flags.Lookup("kept-by").Hidden = true
}

func (f *keepFlags) check(cmd *cobra.Command) error {
	if (f.status || f.remove) && !f.install || f.status && f.remove {
		return errors.New("--status and --remove need --keep-address, and exclude each other")
	}
	for _, other := range []string{"listen", "template", "write", "run", "listen-port", "pgbouncer", "haproxy"} {
		if f.install && cmd.Flags().Changed(other) {
			return fmt.Errorf("--keep-address cannot be combined with --%s", other)
		}
	}
	return nil
}

// keptAddressOf parses TOPIC or TOPIC/INDEX without the controllers, because the proxy outlives its topic.
func (a *app) keptAddressOf(args []string) (keptAddress, error) {
	if len(args) != 1 {
		return keptAddress{}, withCode(codeUsage, errOneService)
	}
	topic, suffix, indexed := strings.Cut(args[0], "/")
	index, err := strconv.ParseUint(suffix, 10, 32)
	if indexed && err != nil || cluster.ValidateTopicName(topic) != nil {
		return keptAddress{}, withCode(codeUsage, fmt.Errorf("%q is not TOPIC or TOPIC/INDEX", args[0]))
	}
	return keptAddress{a, topic, uint32(index)}, nil
}

func (k keptAddress) partition() string { return cluster.FormatPartition(k.topic, k.index) }
func (k keptAddress) unit() string      { return kept.Name(k.topic, k.index) + ".service" }
func (k keptAddress) unitPath() string  { return filepath.Join(hostcmd.UnitDir, k.unit()) }

func (k keptAddress) installed() bool {
	_, err := os.Stat(k.unitPath())
	return err == nil
}

func (k keptAddress) run(cmd *cobra.Command, f keepFlags, args []string) error {
	switch {
	case (f.status || f.remove) && !k.installed():
		return withCode(codeNotFound, fmt.Errorf("this host keeps no address of %s", k.partition()))
	case f.status:
		return k.show()
	case os.Geteuid() != 0:
		return errors.New("--keep-address changes a systemd unit: run the command with sudo")
	case f.remove:
		return k.remove(cmd.Context())
	}
	return k.install(cmd, args)
}

// options returns what the unit's process needs.
func (k keptAddress) options(node string) *router.Keep {
	return &router.Keep{
		Node: node, Topic: k.topic, RunDir: kept.RunDir, StateDir: kept.StateDir,
		Hosted: func(ctx context.Context) bool {
			ctx, cancel := context.WithTimeout(ctx, time.Second)
			defer cancel()
			_, err := (&localAgent{app: k.app}).find(ctx, k.partition())
			return err == nil
		},
	}
}

func (k keptAddress) install(cmd *cobra.Command, args []string) error {
	ctx, agent := cmd.Context(), &localAgent{app: k.app}
	p, err := k.routedService(ctx, args) // this also tests the connection that the unit will use
	if err != nil {
		return err
	}
	local, err := agent.find(ctx, k.partition())
	switch elsewhere := cluster.ReasonOf(err) == cluster.ReasonNotFound; {
	case elsewhere && k.installed():
		return k.show()
	case elsewhere:
		return cluster.NotFound("%s is not on this host: run the command on its owner's host, before it moves; see: %s",
			k.partition(), cmdline.Routes.With(k.topic))
	case err != nil:
		return err
	}
	plan, err := callSocket(ctx, agent, nodev1connect.NewForwardingServiceClient,
		nodev1connect.ForwardingServiceClient.PlanForwarding, &nodev1.PlanForwardingRequest{Partition: p})
	if err != nil {
		return err
	}
	if len(plan.GetObstacles()) > 0 {
		return cluster.Errorf(cluster.ReasonBlocked, "the addresses of %s cannot be kept yet: first %s",
			k.partition(), strings.Join(plan.GetObstacles(), ", and "))
	}
	text, err := k.unitText(cmd, local.GetService().GetNodeId(), plan.GetAddresses())
	if err != nil {
		return err
	}
	if err := k.start(ctx, text); err != nil {
		return errors.Join(err, k.uninstall(context.WithoutCancel(ctx)))
	}
	fmt.Fprintf(k.stderr, "note: once this host forwards, %s\n", listen.KeepCosts)
	fmt.Fprintf(k.stderr, "note: the new host's firewall must admit this host. Unix sockets are not forwarded\n")
	return k.show()
}

// unitText returns a unit that reaches the cluster as this command does.
func (k keptAddress) unitText(cmd *cobra.Command, node string, addresses []string) (string, error) {
	self, err := os.Executable()
	if err != nil {
		return "", err
	}
	args := []string{self, "routes", "--kept-by", node}
	for _, address := range addresses {
		args = append(args, "--listen", address+"="+address[strings.LastIndexByte(address, ':')+1:])
	}
	for _, name := range slices.Concat(connectionFlags, []string{"hold-timeout", "max-connections"}) {
		value := os.Getenv(variableOf(name))
		if flag := cmd.Flags().Lookup(name); flag != nil && flag.Changed {
			value = flag.Value.String()
		} else if flag == nil || value == "" {
			continue
		}
		if name == "addr" {
			value = strings.Join(k.addrs, ",")
		} else if isFile := strings.HasPrefix(name, "tls-") || name == "token-file"; isFile && value != "" {
			if value, err = filepath.Abs(value); err != nil {
				return "", err
			}
		}
		args = append(args, "--"+name+"="+value)
	}
	args = append(args, "--", k.partition())
	for i, arg := range args {
		args[i] = hostcmd.UnitWord(strings.ReplaceAll(arg, "$", "$$"))
	}
	environment := ""
	for _, name := range []string{"NARADPLANE_AGENT_DATA_DIR", "XDG_CONFIG_HOME"} {
		if value := os.Getenv(name); value != "" {
			environment += "Environment=" + hostcmd.UnitWord(name+"="+value) + "\n"
		}
	}
	return fmt.Sprintf(keeperUnit, k.partition(), strings.ReplaceAll(self, "%", "%%"), strings.Join(args, " "),
		environment, kept.Name(k.topic, k.index)), nil
}

// start installs the unit, and waits until its process follows the routes.
func (k keptAddress) start(ctx context.Context, unit string) error {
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
		if err == nil && s.Following && s.Since.After(began) {
			return nil
		}
		if time.Since(began) > keeperStartWait || !backoff.Sleep(ctx, 50*time.Millisecond) {
			return fmt.Errorf("the proxy did not receive the routes, and is not installed; see: %s",
				cmdline.New("journalctl", "-u", k.unit()))
		}
	}
}

func systemctl(ctx context.Context, args ...string) error {
	if out, err := exec.CommandContext(ctx, "systemctl", args...).CombinedOutput(); err != nil {
		return fmt.Errorf("systemctl %s: %w: %s", strings.Join(args, " "), err, strings.TrimSpace(string(out)))
	}
	return nil
}

// uninstall deletes the unit last, so that an interrupted removal can be repeated.
func (k keptAddress) uninstall(ctx context.Context) error {
	if err := systemctl(ctx, "disable", "--now", k.unit()); err != nil {
		return err
	}
	if err := os.RemoveAll(filepath.Join(kept.StateDir, kept.Name(k.topic, k.index))); err != nil {
		return err
	}
	if err := os.Remove(k.unitPath()); err != nil {
		return err
	}
	return errors.Join(atomicfile.SyncDir(hostcmd.UnitDir), systemctl(ctx, "daemon-reload"))
}

func (k keptAddress) remove(ctx context.Context) error {
	s, _ := kept.Read(kept.RunDir, k.topic, k.index) // a proxy that does not run has no clients
	if err := k.uninstall(ctx); err != nil {
		return err
	}
	for _, c := range s.Clients {
		if c.Open > 0 {
			fmt.Fprintf(k.stderr, "warning: %s has lost %s\n", c.Address, plural(c.Open, "connection"))
		}
	}
	fmt.Fprintf(k.stdout, "this host no longer keeps the addresses of %s\n", k.partition())
	return nil
}

func (k keptAddress) show() error {
	s, err := kept.Read(kept.RunDir, k.topic, k.index)
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("the proxy of %s is installed, but does not run; see: %s", k.partition(),
			cmdline.New("systemctl", "status", k.unit()))
	}
	if err != nil {
		return err
	}
	text, err := json.Marshal(s)
	m := &structpb.Struct{}
	if err = errors.Join(err, m.UnmarshalJSON(text)); err != nil {
		return err
	}
	return k.print(m, func(w io.Writer) { printKept(w, s) })
}

func printKept(w io.Writer, s kept.Status) {
	name := cluster.FormatPartition(s.Topic, s.Index)
	if len(s.Backends) == 0 {
		fmt.Fprintf(w, "%s will be forwarded once another host serves %s\n", strings.Join(s.Addresses, ", "), name)
	}
	for i, backend := range s.Backends {
		fmt.Fprintf(w, "%s is forwarded to %s\n", s.Addresses[i], backend)
	}
	if s.Problem != "" {
		fmt.Fprintln(w, "problem: "+s.Problem)
	}
	if len(s.Clients) > 0 {
		row(w, "CLIENT", "OPEN", "CONNECTIONS", "LAST")
	} else if len(s.Backends) > 0 {
		fmt.Fprintf(w, "no client has connected since %s\n", s.Since.UTC().Format(time.RFC3339))
	}
	for _, c := range s.Clients {
		row(w, c.Address, c.Open, c.Total, c.Last.UTC().Format(time.RFC3339))
	}
	fmt.Fprintf(w, "to see its clients: %s\nto remove it: %s\n", listen.KeepCommand(name, "--status"),
		listen.KeepCommand(name, "--remove"))
}

// warnKept names on stderr the kept addresses that a command affects, and the consequence. It is silent if the nodes
// cannot be listed.
func (a *app) warnKept(ctx context.Context, consequence string, affected func(node, topic string) bool) {
	m, _ := call(ctx, a, clients.ListMembers, &planev1.ListMembersRequest{})
	for _, member := range m.GetMembers() {
		for _, k := range member.GetKeptAddresses() {
			node, name := member.GetNode().GetNodeId(), partitionName(k.GetPartition())
			if affected(node, k.GetPartition().GetTopic()) {
				fmt.Fprintf(a.stderr, "warning: %s keeps %s for %s, %s; to see its clients, run there: %s\n", node,
					strings.Join(k.GetAddresses(), ", "), name, consequence, listen.KeepCommand(name, "--status"))
			}
		}
	}
}

func (d *decommission) warnKeptAddresses(ctx context.Context) {
	d.warnKept(ctx, "which ends with that host", func(node, _ string) bool { return slices.Contains(d.ids, node) })
}
