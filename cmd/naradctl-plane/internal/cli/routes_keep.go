package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/naradctl/naradctl-plane/cmd/naradctl-plane/internal/router"
	"github.com/naradctl/naradctl-plane/cmd/naradctl-plane/internal/router/keeper"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/host/kept"
	"github.com/naradctl/naradctl-plane/internal/listen"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// keptAddress identifies a proxy of "routes --keep-address". The proxy listens at a service's addresses on this host
// after the service has moved away, and forwards to the new owner.
type keptAddress struct {
	*app
	keeper.Proxy
}

// keepFlags are the flags of "routes" that concern kept addresses.
type keepFlags struct {
	install, status, remove bool
	// node is set only in the unit's command line.
	node string
	// check parses networks into allow.
	networks []string
	allow    listen.Networks
}

func (f *keepFlags) register(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.BoolVar(&f.install, "keep-address", false,
		"install a proxy on this host that keeps the service's current addresses working after a move")
	flags.BoolVar(&f.status, "status", false, "with --keep-address: show the proxy, and which clients still use it")
	flags.BoolVar(&f.remove, "remove", false, "with --keep-address: remove the proxy, which ends its connections")
	flags.StringSliceVar(&f.networks, "allow", nil,
		"with --keep-address or --listen: admit only this host and `NETWORK` (10.0.0.0/24, or all); repeatable")
	flags.StringVar(&f.node, "kept-by", "", "listen only while the service is on a node other than this one")
	flags.Lookup("kept-by").Hidden = true
}

func (f *keepFlags) check(cmd *cobra.Command) (err error) {
	if (f.status || f.remove) && !f.install || f.status && f.remove {
		return errors.New("--status and --remove need --keep-address, and exclude each other")
	}
	for _, other := range []string{"listen", "template", "write", "run", "listen-port", "pgbouncer", "haproxy"} {
		if f.install && cmd.Flags().Changed(other) {
			return fmt.Errorf("--keep-address cannot be combined with --%s", other)
		}
	}
	switch f.allow, err = listen.ParseNetworks(f.networks); {
	case !cmd.Flags().Changed("allow"):
	case err != nil:
		return fmt.Errorf("--allow: %w", err)
	case len(f.allow) == 0: // an unset shell variable must not admit everybody
		return errors.New(`--allow is empty: give a network, or "all"`)
	case f.status || f.remove || !f.install && !cmd.Flags().Changed("listen"):
		return errors.New("--allow needs --listen, or --keep-address without --status and --remove")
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
	return keptAddress{a, keeper.Proxy{Topic: topic, Index: uint32(index)}}, nil
}

func (k keptAddress) run(cmd *cobra.Command, f keepFlags, args []string) error {
	switch {
	case (f.status || f.remove) && !k.Installed():
		return withCode(codeNotFound, fmt.Errorf("this host keeps no address of %s", k.Partition()))
	case f.status:
		return k.show()
	case os.Geteuid() != 0:
		return errors.New("--keep-address changes a systemd unit: run the command with sudo")
	case f.remove:
		return k.remove(cmd.Context())
	}
	return k.install(cmd, f.allow, args)
}

// options returns the router options with which the proxy runs. node is this host's node.
func (k keptAddress) options(node string) *router.Keep {
	return &router.Keep{
		Node: node, Topic: k.Topic, RunDir: kept.RunDir, StateDir: kept.StateDir,
		Hosted: func(ctx context.Context) bool {
			ctx, cancel := context.WithTimeout(ctx, time.Second)
			defer cancel()
			_, err := (&localAgent{app: k.app}).find(ctx, k.Partition())
			return err == nil
		},
	}
}

func (k keptAddress) remove(ctx context.Context) error {
	s, _ := kept.Read(kept.RunDir, k.Topic, k.Index) // a proxy that does not run has no clients
	if err := k.Uninstall(ctx); err != nil {
		return err
	}
	k.warnDisconnected(s)
	cmdline.Fprintf(k.stdout, "this host no longer keeps the addresses of %s\n", k.Partition())
	return nil
}

// warnDisconnected names the clients that a proxy had when it was stopped.
func (k keptAddress) warnDisconnected(s kept.Status) {
	for _, c := range s.Clients {
		if c.Open > 0 {
			cmdline.Fprintf(k.stderr, "warning: %s has lost %s\n", c.Address, plural(c.Open, "connection"))
		}
	}
}

func (k keptAddress) show() error {
	s, err := kept.Read(kept.RunDir, k.Topic, k.Index)
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("the proxy of %s is installed, but does not run; see: %s", k.Partition(),
			cmdline.New("systemctl", "status", k.Unit()))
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

// maxRefusedShown keeps port scanners from filling the status.
const maxRefusedShown = 10

func printKept(w io.Writer, s kept.Status) {
	name := cluster.FormatPartition(s.Topic, s.Index)
	if len(s.Backends) == 0 {
		cmdline.Fprintf(w, "%s will be forwarded once another host serves %s\n", strings.Join(s.Addresses, ", "), name)
	}
	for i, backend := range s.Backends {
		cmdline.Fprintf(w, "%s is forwarded to %s\n", s.Addresses[i], backend)
	}
	cmdline.Fprintf(w, "the proxy admits %s\n", listen.Admitted(s.Allow).Clients())
	for problem := range strings.Lines(s.Problem) {
		cmdline.Fprintf(w, "problem: %s at %s: %s\n", name, strings.Join(s.Addresses, ", "), strings.TrimSpace(problem))
	}
	if len(s.Clients) > 0 {
		row(w, "CLIENT", "OPEN", "CONNECTIONS", "LAST")
	} else if len(s.Backends) > 0 {
		cmdline.Fprintf(w, "no client has connected since %s\n", s.Since.UTC().Format(time.RFC3339))
	}
	for _, c := range s.Clients {
		row(w, c.Address, c.Open, c.Total, c.Last.UTC().Format(time.RFC3339))
	}
	slices.SortFunc(s.Refused, func(a, b kept.Client) int { return b.Last.Compare(a.Last) })
	for _, c := range s.Refused[:min(len(s.Refused), maxRefusedShown)] {
		cmdline.Fprintf(w, "not admitted: %s, last at %s\n", c.Address, c.Last.UTC().Format(time.RFC3339))
	}
	cmdline.Fprintf(w, "to see its clients: %s\nto remove it: %s\n", listen.KeepCommand(name, "--status"),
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
				cmdline.Fprintf(a.stderr, "warning: %s keeps %s for %s, %s; to see its clients, run there: %s\n", node,
					strings.Join(k.GetAddresses(), ", "), name, consequence, listen.KeepCommand(name, "--status"))
			}
		}
	}
}

func (d *decommission) warnKeptAddresses(ctx context.Context) {
	d.warnKept(ctx, "which ends with that host", func(node, _ string) bool { return slices.Contains(d.ids, node) })
}
