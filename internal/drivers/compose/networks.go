package compose

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/drivers/compose/engine"
	"github.com/naradctl/naradctl-plane/internal/host/hostcmd"
	"github.com/naradctl/naradctl-plane/internal/host/interfaces"
	"github.com/naradctl/naradctl-plane/internal/listen"
)

const (
	labelNetwork = "com.docker.compose.network"
	labelHash    = "com.docker.compose.config-hash"
	// trialPrefix begins the name of a network that exists only while Preflight asks whether the engine accepts it.
	trialPrefix = "naradctl-plane-trial-"
	trialTime   = 30 * time.Second
)

// network is a network that a project needs. An external one is described as the source's engine has it, and any other
// as the files declare it.
type network struct {
	engine.Network
	// Key is the name under which the project declares its own network. It is empty for an external one.
	Key string `json:"key,omitempty"`
	// Addresses are the project's static IP addresses. Fixed means that some container on the source has a static
	// address in this network.
	Addresses []string `json:"addresses,omitempty"`
	Fixed     bool     `json:"fixed,omitempty"`
}

// listNetworks fills in the networks that the destination must have or accept, and warns of networks shared with
// containers outside the project.
func (d *Driver) listNetworks(ctx context.Context, s *survey) error {
	addresses := map[string][]string{}
	for _, name := range s.services {
		for key, use := range s.config.Services[name].Networks {
			addresses[key] = slices.DeleteFunc(append(addresses[key], use.IPv4, use.IPv6), isEmpty)
		}
	}
	resources := map[string]resource{}
	for key := range addresses {
		resources[key] = s.config.Networks[key]
	}
	s.config.addModeNetworks(resources, s.services)
	for _, key := range slices.Sorted(maps.Keys(resources)) {
		declared := resources[key]
		actual, err := d.engine.Network(ctx, declared.Name)
		if err != nil && !errors.Is(err, engine.ErrNotFound) {
			return fmt.Errorf("inspect network %s: %w", declared.Name, err)
		}
		n := network{Network: actual, Addresses: addresses[key], Fixed: len(addresses[key]) > 0}
		if !declared.External {
			n.Network, n.Key = declared.network(), key
			n.Labels = map[string]string{labelHash: actual.Labels[labelHash]}
		}
		n.Name = declared.Name
		users := slices.DeleteFunc(attachedTo(n.Name, s.foreign), func(c engine.Summary) bool { return !c.Active() })
		for _, c := range users {
			n.Fixed = n.Fixed || c.NetworkSettings.Networks[n.Name].IPAMConfig.IPv4Address != ""
		}
		s.spec.Nets = append(s.spec.Nets, n)
		s.noteSharing(n.Name, actual.Labels[labelProject], users)
	}
	return nil
}

// builtinModes are the values of network_mode for which Docker or Podman needs no network to be created. So is any
// value with a colon, such as "service:db".
var builtinModes = []string{"", "bridge", "default", "host", "none", "pasta", "podman", "private", "slirp4netns"}

// addModeNetworks adds the networks that services name only in network_mode. Compose does not create those, so they
// count as external.
func (c *config) addModeNetworks(networks map[string]resource, services []string) {
	for _, name := range services {
		mode := c.Services[name].NetworkMode
		known := slices.ContainsFunc(slices.Collect(maps.Values(networks)),
			func(r resource) bool { return r.Name == mode })
		if !known && !slices.Contains(builtinModes, mode) && !strings.Contains(mode, ":") {
			networks["mode:"+mode] = resource{Name: mode, External: true} // a declared key has no colon
		}
	}
}

func isEmpty(text string) bool { return text == "" }

// network returns the request with which Compose creates a declared network.
func (r resource) network() engine.Network {
	n := engine.Network{
		Name: r.Name, Driver: r.Driver, Options: r.DriverOpts,
		Internal: r.Internal, Attachable: r.Attachable, EnableIPv6: r.EnableIPv6,
	}
	n.IPAM.Driver = r.IPAM.Driver
	for _, pool := range r.IPAM.Config {
		n.IPAM.Config = append(n.IPAM.Config, engine.Subnet(pool))
	}
	return n
}

func attachedTo(network string, all []engine.Summary) []engine.Summary {
	return slices.DeleteFunc(slices.Clone(all), func(c engine.Summary) bool {
		_, attached := c.NetworkSettings.Networks[network]
		return !attached
	})
}

// noteSharing warns that a move separates the project from the other users of a network. owner is the project that has
// created it, or "".
func (s *survey) noteSharing(network, owner string, users []engine.Summary) {
	var names []string
	for _, c := range users {
		if project := c.Labels[labelProject]; project != "" {
			names = append(names, "project "+project)
		} else {
			names = append(names, "container "+c.Name())
		}
	}
	if names = slices.Compact(slices.Sorted(slices.Values(names))); len(names) == 0 {
		return
	}
	order := "move the others right after it"
	if owner == s.config.Name {
		order = "move " + owner + " first, which creates the network, and the others right after it"
	} else if slices.Contains(names, "project "+owner) {
		order = "move " + owner + " first, which creates the network, and " + s.config.Name + " right after it"
	}
	s.note("%sit shares the network %s with %s, so they cannot reach each other over that network until "+
		"all have moved: %s", listen.WarningPrefix, network, strings.Join(names, ", "), order)
}

// checkNetworks returns why this host's engine would refuse the project's networks. Only the engine knows its drivers,
// options and free address pools, so each missing network is created under another name, and removed again.
func (d *Driver) checkNetworks(ctx context.Context, from spec, all []engine.Summary) (blockers []string, err error) {
	d.trials.Lock()
	defer d.trials.Unlock()
	// The engine finishes a request that its client has abandoned.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), trialTime)
	defer cancel()
	wanted := from.Nets
	for _, name := range from.Networks { // an earlier release sends only these
		if !slices.ContainsFunc(wanted, func(n network) bool { return n.Name == name }) {
			wanted = append(wanted, network{Network: engine.Network{Name: name}})
		}
	}
	var missing []network
	for _, want := range wanted {
		switch existing, err := d.engine.Network(ctx, want.Name); {
		case errors.Is(err, engine.ErrNotFound):
			missing = append(missing, want)
		case err != nil:
			return nil, fmt.Errorf("inspect network %s: %w", want.Name, err)
		default:
			blockers = append(blockers, d.checkExisting(want, existing, attachedTo(want.Name, all)))
		}
	}
	removeTrials := func() (err error) {
		for _, want := range missing {
			err = errors.Join(err, d.engine.RemoveNetwork(ctx, trialPrefix+want.Name))
		}
		return err
	}
	if err := removeTrials(); err != nil { // of an agent that was killed
		return nil, err
	}
	// A subnet that the engine chooses must not take the place of a declared one.
	slices.SortStableFunc(missing, func(a, b network) int { return len(b.IPAM.Config) - len(a.IPAM.Config) })
	for _, want := range missing {
		blockers = append(blockers, d.checkMissing(ctx, want))
	}
	return slices.DeleteFunc(blockers, isEmpty), removeTrials()
}

// checkMissing returns why the project cannot start while this host lacks a network, or "".
func (d *Driver) checkMissing(ctx context.Context, want network) string {
	refusal := d.tryNetwork(ctx, want.Network)
	if refusal != nil && want.Key == "" && !want.Fixed && isBridge(want.Network) {
		want.IPAM.Config = nil // any subnet will do
		refusal = d.tryNetwork(ctx, want.Network)
	}
	switch {
	case refusal != nil:
		return fmt.Sprintf("%s cannot create the network %s (%v): remove the conflict on that host, change the "+
			"network, or choose another node", d.host, want.Name, refusal)
	case want.Key == "":
		return fmt.Sprintf("%s lacks the external network %s: create it there with %q", d.host, want.Name,
			d.createCommand(want.Network))
	}
	return ""
}

func isBridge(n engine.Network) bool { return cmp.Or(n.Driver, "bridge") == "bridge" }

func (d *Driver) tryNetwork(ctx context.Context, n engine.Network) error {
	if _, err := net.InterfaceByName(n.Options["com.docker.network.bridge.name"]); err == nil {
		return nil // a trial would configure a bridge that the host already uses
	}
	// An engine accepts a bridge that takes over the route to one of the host's own networks.
	own, _ := interfaces.Addresses() // the engine still checks its own
	for _, pool := range n.IPAM.Config {
		subnet, _ := netip.ParsePrefix(pool.Subnet) // the engine rejects an invalid one
		if i := slices.IndexFunc(own, subnet.Overlaps); i >= 0 && isBridge(n) {
			return fmt.Errorf("its subnet %s overlaps the host's address %s", subnet, own[i])
		}
	}
	n.Name, n.Labels = trialPrefix+n.Name, nil
	return d.engine.CreateNetwork(ctx, n)
}

// createCommand returns the command that recreates an external network of the source. The project and network labels
// are preserved, so the project that declares the network can move here later. The hash label is omitted, which makes
// every version of Compose accept the network.
func (d *Driver) createCommand(n engine.Network) cmdline.Command {
	args := []string{d.engine.Program(), "network", "create"}
	option := func(flag, value string) {
		if value != "" {
			args = append(args, flag, value)
		}
	}
	if !isBridge(n) {
		option("--driver", n.Driver)
	}
	if n.Internal {
		args = append(args, "--internal")
	}
	if n.EnableIPv6 {
		args = append(args, "--ipv6")
	}
	for _, pool := range n.IPAM.Config {
		option("--subnet", pool.Subnet)
		option("--ip-range", pool.IPRange)
		option("--gateway", pool.Gateway)
	}
	for _, key := range slices.Sorted(maps.Keys(n.Options)) {
		option("--opt", key+"="+n.Options[key])
	}
	for _, key := range slices.Sorted(maps.Keys(n.Labels)) {
		if key == labelNetwork || key == labelProject || !isToolLabel(key) {
			option("--label", key+"="+n.Labels[key])
		}
	}
	return hostcmd.Root(append(args, n.Name)...)
}

// checkExisting returns why the project cannot use a network of this host, or "". users are the containers in it.
func (d *Driver) checkExisting(want network, existing engine.Network, users []engine.Summary) string {
	for _, c := range users {
		e := c.NetworkSettings.Networks[want.Name]
		for _, address := range want.Addresses {
			if c.Active() && (address == e.IPAddress || address == e.GlobalIPv6Address) {
				return fmt.Sprintf("on %s, container %s has the address %s in the network %s: change the address of "+
					"that container or of the project's service", d.host, c.Name(), address, want.Name)
			}
		}
	}
	problem := mismatch(want, existing, len(users) > 0)
	switch {
	case problem == "":
		return ""
	case len(users) == 0:
		return fmt.Sprintf("on %s, the unused network %s %s: remove it there with %q", d.host, want.Name, problem,
			hostcmd.Root(d.engine.Program(), "network", "rm", want.Name))
	}
	remedy := "change the project's addresses"
	if want.Key != "" {
		remedy = `declare it with "external: true", or under another name`
	}
	return fmt.Sprintf("on %s, the network %s %s, and container %s uses it: %s", d.host, want.Name, problem,
		users[0].Name(), remedy)
}

// mismatch describes how an existing network differs from the wanted one in a way that fails a start, or returns "".
func mismatch(want network, existing engine.Network, used bool) string {
	pools := existing.IPAM.Config
	for _, text := range want.Addresses {
		address, _ := netip.ParseAddr(text) // the source's engine has accepted it
		if !slices.ContainsFunc(pools, func(pool engine.Subnet) bool {
			subnet, _ := netip.ParsePrefix(pool.Subnet) // an invalid one contains nothing
			return subnet.Contains(address)
		}) {
			return "has no subnet for the address " + text
		}
	}
	if want.Key == "" {
		return ""
	}
	if existing.Labels[labelNetwork] != want.Key {
		return "was not created for this project"
	}
	for _, declared := range want.IPAM.Config {
		if declared.Subnet != "" &&
			!slices.ContainsFunc(pools, func(pool engine.Subnet) bool { return pool.Subnet == declared.Subnet }) {
			return "lacks the subnet " + declared.Subnet
		}
	}
	// Compose replaces such a network, which fails while it is in use.
	if a, b := want.Labels[labelHash], existing.Labels[labelHash]; used && a != "" && b != "" && a != b {
		return "has other settings than the project's"
	}
	return ""
}

// claimSubnets creates the missing networks that declare a subnet. Compose creates all networks in no particular order,
// so the engine could give such a subnet to another one. A failure is left to the start, which reports it.
func (d *Driver) claimSubnets(ctx context.Context, c *config, services []string) {
	keys := slices.DeleteFunc(c.contestedNetworks(services), func(key string) bool {
		_, err := d.engine.Network(ctx, c.Networks[key].Name)
		return err == nil
	})
	program, err := d.findProgram(ctx)
	if len(keys) == 0 || err != nil {
		return
	}
	// Only Compose knows the labels by which it recognizes a network. It creates one only for a service, which needs no
	// container. The project's .env is left out, because it could have the real services removed as orphans.
	const name = "naradctl-plane-networks"
	var tree struct{ Networks map[string]json.RawMessage }
	_ = json.Unmarshal(c.text, &tree) // parseConfig has accepted it
	maps.DeleteFunc(tree.Networks, func(key string, _ json.RawMessage) bool { return !slices.Contains(keys, key) })
	text, _ := json.Marshal(map[string]any{ // it was decoded from JSON
		"services": map[string]any{name: map[string]any{"image": c.image(services[0]), "networks": keys}},
		"networks": tree.Networks,
	})
	_, _, _ = d.execute(ctx, configSource{dir: "/"}, text, slices.Concat(program, []string{
		"--project-name", c.Name, "--env-file", "/dev/null", "--file", "-", "up", "--no-start", "--scale", name + "=0",
	}, upOptions))
}

// contestedNetworks returns the keys of the services' non-external networks that declare a subnet. The result is nil
// unless another network lets the engine choose a subnet, because only that choice can cause a conflict.
func (c *config) contestedNetworks(services []string) (keys []string) {
	var automatic bool
	for _, name := range services {
		for key := range c.Services[name].Networks {
			switch declared := c.Networks[key]; {
			case declared.External:
			case len(declared.IPAM.Config) == 0:
				automatic = true
			default:
				keys = append(keys, key)
			}
		}
	}
	if !automatic {
		return nil
	}
	return slices.Compact(slices.Sorted(slices.Values(keys)))
}
