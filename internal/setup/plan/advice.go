package plan

import (
	"fmt"
	"slices"
	"strings"
)

// advise adds notes on what setup leaves to the operator.
func (p *planner) advise() {
	anyStores := slices.ContainsFunc(p.Hosts, func(h *Host) bool { return len(h.Daemons[Agent].Config.Stores) > 0 })
	for _, h := range p.Hosts {
		if offered := p.binaryFor(h); h.Package != "" && offered.Version != h.Installed.Version &&
			!Older(offered.Version, h.Installed.Version) {
			install := map[string]string{"dpkg": "dpkg --force-confold -i PACKAGE.deb", "rpm": "rpm -U PACKAGE.rpm"}
			p.note("%s keeps its package, version %s. To upgrade, copy the new package there, install it, and "+
				"repeat this command:%s", h.SSH, h.Installed.Version, commands(h.command(install[h.Package])))
		}
		if anyStores && len(p.Stores) == 0 && h.Daemons[Agent].Config.Advertise == "" {
			p.note("%s has no stores, unlike other hosts: pass --stores to move databases to it", h.SSH)
		}
	}
	if p.Cluster == nil {
		if len(p.targets) == 2 && !p.targets[0].controller {
			p.note("to retire %s once its data has moved:%s", p.Hosts[0].SSH,
				commands(decommissionCommand(p.Hosts[0].Name(Agent))))
		}
		return
	}
	for _, m := range p.Cluster.Members[Agent] {
		if !slices.ContainsFunc(p.Hosts, func(h *Host) bool { return h.Name(Agent) == m.Name }) {
			p.note("%s is in the cluster but not listed, and was left unchanged. To retire it:%s",
				m.Name, commands(p.retirement(m)...))
		}
	}
}

func commands(lines ...string) string { return "\n  run: " + strings.Join(lines, "\n  run: ") }

func decommissionCommand(node string) string {
	return "naradctl-plane cluster decommission " + shellWord(node) + " --wait"
}

// retirement returns the commands that remove a node, and replace its controller if a listed host can take it.
func (p *planner) retirement(node Member) (lines []string) {
	leave := decommissionCommand(node.Name)
	if node.Down {
		leave = forgetCommand(Agent, node.Name)
	}
	if _, ok := p.Cluster.Member(Controller, node.Name); !ok {
		return []string{leave}
	}
	setup := "naradctl-plane setup"
	for _, h := range p.Hosts {
		setup += " " + shellWord(h.SSH)
	}
	if node.Down {
		return []string{forgetCommand(Controller, node.Name), setup, leave}
	}
	remaining := len(p.Plan.Controllers) - 1
	spare := slices.IndexFunc(p.targets, func(h *target) bool {
		return !h.controller && !h.Daemons[Controller].HasData
	})
	if remaining < defaultControllers && spare >= 0 {
		lines = append(lines, setup+" --controllers "+shellWord(p.targets[spare].SSH))
		remaining++
	}
	if remaining < defaultControllers {
		lines = append(lines, fmt.Sprintf("naradctl-plane cluster settings set min_voters=%d", max(remaining, 1)))
	}
	return append(lines, leave)
}
