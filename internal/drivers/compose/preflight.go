package compose

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/drivers/compose/engine"
	"github.com/naradctl/naradctl-plane/internal/host/openfiles"
	"github.com/naradctl/naradctl-plane/internal/host/systemd"
)

// Preflight implements driver.Preflighter.
func (d *Driver) Preflight(ctx context.Context, p driver.Partition, offer driver.Offer) (plan driver.Plan, _ error) {
	var from spec
	if err := json.Unmarshal(offer.Spec, &from); err != nil {
		return plan, fmt.Errorf("read the source's offer: %w", err)
	}
	block := func(format string, args ...any) { plan.Blockers = append(plan.Blockers, fmt.Sprintf(format, args...)) }
	if p.Directory != from.Directory {
		block("a Compose project keeps its path: move it with --dir %s", cmdline.New(from.Directory))
	}
	_, programErr := d.findProgram(ctx)
	all, engineErr := d.listContainers(ctx)
	if err := errors.Join(programErr, engineErr); err != nil {
		block("on %s, %v", d.host, err)
		return plan, ctx.Err()
	}
	for _, c := range all {
		if c.Labels[labelProject] == from.Project || slices.Contains(from.Names, c.Name()) {
			block("container %s on %s has the same name or project as a container that would move: choose another "+
				"node, or remove the existing container if it is unused", c.Name(), d.host)
		}
	}
	service := systemd.Service{Dir: p.Directory}
	for _, want := range from.Ports {
		if want.Protocol == "tcp" {
			service.Ports = append(service.Ports, int(want.Address.Port()))
		}
		if problem := checkPort(want, all); problem != "" {
			block("on %s, %s", d.host, problem)
		}
	}
	plan.Notes = d.Dormant.Notes(ctx, service)
	for _, path := range from.Paths {
		if _, err := statOnHost(path); err != nil {
			block("%s lacks %s, which the project mounts: provide it there", d.host, path)
		}
	}
	type check func(context.Context, spec, []engine.Summary) ([]string, error)
	for _, check := range []check{d.checkEngine, d.checkNetworks} {
		blockers, err := check(ctx, from, all)
		if err != nil {
			return plan, err
		}
		plan.Blockers = append(plan.Blockers, blockers...)
	}
	for _, want := range from.Images {
		user := slices.IndexFunc(all, func(c engine.Summary) bool { return sameTag(c.Image, want.Ref) })
		switch present, err := d.has(ctx, want.Ref, want); {
		case err != nil:
			return plan, err
		case present:
		case user >= 0 && want.Pinned != "" && !isPinned(want.Ref):
			block("on %s, container %s uses another version of the image %s: upgrade the older of the two, or pin "+
				"the project's image to %s", d.host, all[user].Name(), want.Ref, want.Pinned)
		case want.Pinned == "":
			block("only the source has this version of the image %s: transfer it with %q", want.Ref,
				d.transferCommand(from, want))
		default:
			plan.Notes = append(plan.Notes, d.pullNote(ctx, from, want))
		}
	}
	return plan, nil
}

// engineNeeds lists the features that the project's containers require of a container engine.
type engineNeeds struct {
	// Remapping is that of the source's engine. It determines the owners of the project's files.
	Remapping  string   `json:"remapping,omitempty"`
	Runtimes   []string `json:"runtimes,omitempty"`
	LogDrivers []string `json:"log_drivers,omitempty"`
	// CPUs is the highest limit of a container.
	CPUs float64 `json:"cpus,omitempty"`
}

func (d *Driver) listEngineNeeds(ctx context.Context, s *survey) error {
	info, err := d.engineInfo(ctx)
	needs := &engineNeeds{Remapping: info.Remapping()}
	for _, name := range s.services {
		declared := s.config.Services[name]
		needs.Runtimes = append(needs.Runtimes, declared.Runtime)
		needs.LogDrivers = append(needs.LogDrivers, declared.Logging.Driver)
	}
	for _, list := range []*[]string{&needs.Runtimes, &needs.LogDrivers} {
		*list = slices.Compact(slices.Sorted(slices.Values(slices.DeleteFunc(*list, isEmpty))))
	}
	for _, c := range s.containers {
		needs.CPUs = max(needs.CPUs, float64(c.HostConfig.NanoCpus)/1e9)
	}
	s.spec.Engine = needs
	return err
}

// engineInfo describes Docker. It returns the zero value for Podman, whose answer is slow and only imitates Docker's.
func (d *Driver) engineInfo(ctx context.Context) (engine.Info, error) {
	if d.engine.Program() != "docker" {
		return engine.Info{}, nil
	}
	return d.engine.Info(ctx)
}

// checkEngine returns why this host's engine would refuse the containers, or run them as other users.
func (d *Driver) checkEngine(ctx context.Context, from spec, _ []engine.Summary) (blockers []string, _ error) {
	info, err := d.engineInfo(ctx)
	if err != nil || from.Engine == nil {
		return nil, err
	}
	for _, problem := range from.Engine.unmet(info) {
		blockers = append(blockers, fmt.Sprintf("on %s, %s", d.host, problem))
	}
	return blockers, nil
}

func (n engineNeeds) unmet(info engine.Info) (problems []string) {
	add := func(format string, args ...any) { problems = append(problems, fmt.Sprintf(format, args...)) }
	if n.Remapping != info.Remapping() {
		add("the engine's userns-remap is %s, but the source's is %s, so the containers would not own their files: "+
			"configure both engines alike, with the same ranges in /etc/subuid and /etc/subgid",
			cmp.Or(info.Remapping(), "off"), cmp.Or(n.Remapping, "off"))
	}
	if info.NCPU == 0 {
		return problems
	}
	for _, name := range n.Runtimes {
		// Docker also accepts the full name of any containerd shim.
		if _, known := info.Runtimes[name]; !known && !strings.Contains(name, ".") {
			add("the engine lacks the runtime %s: install it there", name)
		}
	}
	for _, name := range n.LogDrivers {
		if name != "none" && !slices.Contains(info.Plugins.Log, name) &&
			!slices.Contains(info.Plugins.Log, name+":latest") {
			add("the engine lacks the logging driver %s: install it there", name)
		}
	}
	if n.CPUs > float64(info.NCPU) {
		add("the engine refuses a limit of %g CPUs, because the host has %d: lower the limit, or choose another node",
			n.CPUs, info.NCPU)
	}
	return problems
}

func isPinned(ref string) bool {
	_, _, digest := engine.SplitReference(ref)
	return digest != ""
}

// checkPort returns why this host cannot publish a port, with the remedy, or "". The agent may not bind a low port
// itself, and an engine may publish one without a socket.
func checkPort(want port, containers []engine.Summary) string {
	address, number := want.Address.Addr(), want.Address.Port()
	if errors.Is(tryBindUDP(netip.AddrPortFrom(address, 0)), unix.EADDRNOTAVAIL) {
		return fmt.Sprintf("port %d cannot be published on %s, which is another host's address: publish the port on "+
			"all addresses, and restrict access with a firewall", number, address)
	}
	inUse := func(by string) string {
		return fmt.Sprintf("port %d/%s is in use by %s: choose another node or port", number, want.Protocol, by)
	}
	for _, c := range containers {
		for _, p := range c.Ports {
			other := parseAddress(p.IP)
			overlaps := other == address || other.IsUnspecified() || address.IsUnspecified()
			if c.Active() && p.PublicPort == number && p.Type == want.Protocol && overlaps {
				return inUse("container " + c.Name())
			}
		}
	}
	if want.Protocol == "udp" && errors.Is(tryBindUDP(want.Address), unix.EADDRINUSE) {
		return inUse("another program")
	}
	if process, _, ok := openfiles.ListenerOn(want.Address); ok && want.Protocol == "tcp" {
		return inUse(process.String())
	}
	return ""
}

func tryBindUDP(address netip.AddrPort) error {
	conn, err := net.ListenPacket("udp", address.String())
	if err != nil {
		return err
	}
	return conn.Close()
}
