package compose

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/drivers/compose/engine"
	"github.com/naradctl/naradctl-plane/internal/host/hostcmd"
	"github.com/naradctl/naradctl-plane/internal/host/openfiles"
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
	all, engineErr := d.engine.Containers(ctx)
	if err := errors.Join(programErr, engineErr); err != nil {
		block("on %s, %v", d.host, err)
		return plan, ctx.Err()
	}
	for _, c := range all {
		if c.Labels[labelProject] == from.Project || slices.Contains(from.Names, c.Name()) {
			block("container %s on %s has the name or the project of one that would move: choose another node, or "+
				"remove it if it is unused", c.Name(), d.host)
		}
	}
	for _, want := range from.Ports {
		if problem := checkPort(want, all); problem != "" {
			block("on %s, %s", d.host, problem)
		}
	}
	for _, path := range from.Paths {
		if _, err := statOnHost(path); err != nil {
			block("%s lacks %s, which the project mounts: provide it there", d.host, path)
		}
	}
	for _, name := range from.Networks {
		if exists, err := d.engine.HasNetwork(ctx, name); err != nil {
			return plan, err
		} else if !exists {
			block("%s lacks the external network %s: create it there with %q", d.host, name,
				hostcmd.Root(d.engine.Program(), "network", "create", name))
		}
	}
	for _, want := range from.Images {
		user := slices.IndexFunc(all, func(c engine.Summary) bool { return sameTag(c.Image, want.Ref) })
		switch present, err := d.has(ctx, want.Ref, want); {
		case err != nil:
			return plan, err
		case present:
		case user >= 0 && want.Pinned != "" && !isPinned(want.Ref):
			block("on %s, container %s uses another version of the image %s: upgrade the older of the two, or pin the "+
				"project's to %s", d.host, all[user].Name(), want.Ref, want.Pinned)
		case want.Pinned == "":
			block("only the source has this version of the image %s: transfer it with %q", want.Ref,
				d.transferCommand(from, want))
		default:
			plan.Notes = append(plan.Notes, d.pullNote(ctx, from, want))
		}
	}
	return plan, nil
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
		return fmt.Sprintf("port %d cannot be published on %s, which is another host's address: publish it on all "+
			"addresses, and restrict it with a firewall", number, address)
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
