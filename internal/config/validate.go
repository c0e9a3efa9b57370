package config

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/url"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

// faults collects validation errors, each prefixed with its key.
type faults []error

func (f *faults) add(key, format string, args ...any) {
	*f = append(*f, cluster.Invalid(key, format, args...))
}

// ValidateController returns all errors in the keys that a controller uses.
func (c Config) ValidateController() error {
	var f faults
	c.common(&f)
	cc := c.Controller
	if err := cluster.ValidateControllerName(cluster.ControllerName(cc.Name)); err != nil {
		f.add("controller.name",
			"%q is not a name: 1 to 63 of a-z, 0-9, '.', '-', beginning and ending with a letter or digit%s",
			cc.Name, legalName(cc.Name))
	}
	c.addresses(&f, "controller", cc.Listen, cc.Advertise)
	f.path("controller.data_dir", cc.DataDir, true)
	cc.peers(&f)
	c.backend(&f)
	if cc.LeaseTTL < 100*time.Millisecond {
		f.add("controller.lease_ttl", "must be at least 100ms, is %s", cc.LeaseTTL)
	}
	if cc.DeadAfter <= 2*cc.LeaseTTL {
		// Invariant I10: a node must have stopped acknowledging long before it is declared dead.
		f.add("controller.dead_after", "must be more than twice controller.lease_ttl (%s), is %s",
			cc.LeaseTTL, cc.DeadAfter)
	}
	if cc.Tick < time.Millisecond || cc.Tick > 10*time.Second {
		f.add("controller.tick", "must be 1ms to 10s, is %s", cc.Tick)
	}
	if cc.HeartbeatTicks < 1 {
		f.add("controller.heartbeat_ticks", "must be at least 1, is %d", cc.HeartbeatTicks)
	}
	if cc.ElectionTicks < 5*cc.HeartbeatTicks {
		f.add("controller.election_ticks", "must be at least 5 times controller.heartbeat_ticks (%d), is %d",
			cc.HeartbeatTicks, cc.ElectionTicks)
	}
	if cc.PlanInterval < 10*time.Millisecond {
		f.add("controller.plan_interval", "must be at least 10ms, is %s", cc.PlanInterval)
	}
	return errors.Join(f...)
}

// peers validates the lists of other controllers. controller.peers must list this controller by name. No other entry
// may have this controller's address, or the controller would dial itself.
func (cc Controller) peers(f *faults) {
	if len(cc.Peers) > 0 && len(cc.Join) > 0 {
		f.add("controller.join",
			"must be empty when controller.peers is set: a controller either bootstraps a cluster or joins one")
	}
	self := cc.AdvertiseAddress()
	var names, addrs []string
	found := false
	for _, p := range cc.ParsePeers() {
		if err := checkPeer(p); err != nil {
			f.add("controller.peers", "%v", err)
			continue
		}
		if slices.Contains(names, string(p.Name)) || slices.Contains(addrs, p.Address) {
			f.add("controller.peers", "%s=%s is listed twice, by name or by address", p.Name, p.Address)
		}
		names, addrs = append(names, string(p.Name)), append(addrs, p.Address)
		switch {
		case string(p.Name) == cc.Name:
			found = true
			if p.Address != self {
				f.add("controller.peers",
					"lists this controller, %s, at %s, but it advertises %s (controller.advertise)",
					cc.Name, p.Address, self)
			}
		case p.Address == self:
			f.add("controller.peers", "gives %s the address of this controller, %s", p.Name, self)
		}
	}
	if len(cc.Peers) > 0 && !found {
		f.add("controller.peers", "does not list this controller, %s, by its controller.name", cc.Name)
	}
	for _, a := range cc.Join {
		if err := checkPeerAddress(a); err != nil {
			f.add("controller.join", "%v", err)
		} else if a == self {
			f.add("controller.join", "%s is this controller's own address", a)
		}
	}
}

// checkPeer validates an element of controller.peers.
func checkPeer(p Peer) error {
	switch err := checkPeerAddress(p.Address); {
	case p.Address == "":
		return fmt.Errorf("%q is not name=host:port", p.Name)
	case cluster.ValidateControllerName(p.Name) != nil:
		return fmt.Errorf("%q is not name=host:port: %q is not a name%s",
			string(p.Name)+"="+p.Address, p.Name, legalName(string(p.Name)))
	case err != nil:
		return fmt.Errorf("%s is not name=host:port: %w", p.Name, err)
	}
	return nil
}

// legalName suggests a valid name for an invalid one, or returns "" if none is close.
func legalName(name string) string {
	legal := strings.Trim(illegal.ReplaceAllString(strings.ToLower(name), "-"), ".-")
	if legal == "" || legal == name || cluster.ValidateNodeID(cluster.NodeID(legal)) != nil {
		return ""
	}
	return "; write " + legal
}

var illegal = regexp.MustCompile(`[^a-z0-9.-]+`)

// path checks the name of a file or directory.
func (f *faults) path(key, path string, needed bool) {
	if path == "" && needed {
		f.add(key, "must not be empty")
	}
	if err := CheckPath(path); err != nil {
		f.add(key, "%v", err)
	}
}

// ValidateAgent returns all errors in the keys that an agent uses.
func (c Config) ValidateAgent() error {
	var f faults
	c.common(&f)
	a := c.Agent
	if err := cluster.ValidateNodeID(cluster.NodeID(a.NodeID)); err != nil {
		f.add("agent.node_id",
			"%q is not a node id: 1 to 63 of a-z, 0-9, '.', '-', beginning and ending with a letter or digit%s",
			a.NodeID, legalName(a.NodeID))
	}
	c.addresses(&f, "agent", a.Listen, a.Advertise)
	f.path("agent.data_dir", a.DataDir, true)
	if len(a.Controllers) == 0 {
		f.add("agent.controllers", "must name at least one controller")
	}
	self := a.AdvertiseAddress()
	for _, addr := range a.Controllers {
		if err := checkPeerAddress(addr); err != nil {
			f.add("agent.controllers", "%v", err)
		} else if addr == self {
			f.add("agent.controllers", "%s is this agent's own address", addr)
		}
	}
	if _, err := a.ParseLabels(); err != nil {
		f.add("agent.labels", "%s", strings.TrimPrefix(err.Error(), "labels: "))
	}
	if a.CapacityWeight < 1 || a.CapacityWeight > cluster.MaxWeight {
		f.add("agent.capacity_weight", "must be 1 to %d, is %d", cluster.MaxWeight, a.CapacityWeight)
	}
	names := map[string]bool{}
	for i, s := range a.ParseStores() {
		switch err := cluster.ValidateStoreName(s.Name); {
		case s.Address == "" && i > 0 && strings.Contains(a.Stores[i-1], "/"):
			f.add("agent.stores", "%q is not name=address; a comma ends an element, even in a path", s.Name)
		case s.Address == "":
			f.add("agent.stores", "%q is not name=address", s.Name)
		case err != nil:
			f.add("agent.stores", "%v", err)
		case names[s.Name]:
			f.add("agent.stores", "%s is listed twice", s.Name)
		}
		names[s.Name] = true
	}
	if a.StoresDir != "" && !filepath.IsAbs(a.StoresDir) {
		f.add("agent.stores_dir", "must be an absolute path, is %q", a.StoresDir)
	}
	if a.Voter != "" && cluster.ValidateControllerName(cluster.ControllerName(a.Voter)) != nil {
		f.add("agent.voter", "%q is not a controller's name", a.Voter)
	}
	if a.HeartbeatInterval < 10*time.Millisecond || a.HeartbeatInterval > time.Minute {
		f.add("agent.heartbeat_interval", "must be 10ms to 1m, is %s", a.HeartbeatInterval)
	}
	if a.RerouteAfter < time.Millisecond || a.RerouteAfter > time.Minute {
		f.add("agent.reroute_after", "must be 1ms to 1m, is %s", a.RerouteAfter)
	}
	if a.ExpireGroupsAfter != 0 && a.ExpireGroupsAfter < time.Minute {
		f.add("agent.expire_groups_after", "must be at least 1m, or 0 for never, is %s", a.ExpireGroupsAfter)
	}
	if a.SegmentBytes < 4<<10 {
		f.add("agent.segment_bytes", "must be at least 4096, is %d", a.SegmentBytes)
	}
	if a.IngressBytes < 8<<20 {
		f.add("agent.ingress_bytes", "must be at least 8388608, is %d", a.IngressBytes)
	}
	if a.MinDiskFree < 0 {
		f.add("agent.min_disk_free", "must not be negative, is %d", a.MinDiskFree)
	}
	return errors.Join(f...)
}

func (c Config) common(f *faults) {
	for _, host := range c.AllowedHosts {
		if cluster.ValidateHost(host) != nil {
			f.add("allowed_hosts", "%q must be a host name, without a scheme, port or wildcard", host)
		}
	}
	if !slices.Contains([]string{"debug", "info", "warn", "error"}, c.Log.Level) {
		f.add("log.level", "must be debug, info, warn or error, is %q", c.Log.Level)
	}
	if !slices.Contains([]string{"json", "console"}, c.Log.Format) {
		f.add("log.format", "must be json or console, is %q", c.Log.Format)
	}
	if t := c.TLS; t.Enabled() && (t.Cert == "" || t.Key == "" || t.CA == "") {
		f.add("tls", "needs all of tls.cert, tls.key and tls.ca, or none")
	}
	f.path("tls.cert", c.TLS.Cert, false)
	f.path("tls.key", c.TLS.Key, false)
	f.path("tls.ca", c.TLS.CA, false)
	if e := c.Telemetry.OTLPEndpoint; e != "" {
		if u, err := url.Parse(e); err != nil || u.Host == "" || (u.Scheme != "http" && u.Scheme != "https") {
			f.add("telemetry.otlp_endpoint", "must be an http or https URL, is %q", e)
		}
	}
	if p := c.Telemetry.OTLPProtocol; p != "http/protobuf" && p != "grpc" {
		f.add("telemetry.otlp_protocol", "must be http/protobuf or grpc, is %q", p)
	}
	if l := c.Telemetry.MetricsListen; l != "" {
		if _, port, err := net.SplitHostPort(l); err != nil || !validPort(port) {
			f.add("telemetry.metrics_listen", "must be host:port, is %q", l)
		}
	}
	if l := c.Debug.Listen; l != "" {
		if host, port, err := net.SplitHostPort(l); err != nil || !validPort(port) || !loopback(host) {
			f.add("debug.listen", "must be host:port on loopback, is %q: profiles are served without credentials", l)
		}
	}
	if c.Telemetry.Interval < time.Second {
		f.add("telemetry.interval", "must be at least 1s, is %s", c.Telemetry.Interval)
	}
	if c.Telemetry.Traces && c.Telemetry.OTLPEndpoint == "" {
		f.add("telemetry.traces", "needs telemetry.otlp_endpoint")
	}
}

// addresses validates a daemon's listen and advertised addresses.
func (c Config) addresses(f *faults, section, listen, advertise string) {
	usual := map[string]string{"controller": controllerPort, "agent": agentPort}[section]
	host, port, err := splitAddress(listen, usual)
	if err != nil {
		f.add(section+".listen", "%v", err)
		return
	}
	if !loopback(host) && !c.Insecure && !c.TLS.Enabled() {
		f.add(section+".listen", "%s can be reached by other hosts and tls is not set; "+
			"set tls.cert, tls.key and tls.ca, or insecure: true if the network is trusted, or listen on loopback",
			listen)
	}
	if advertise == "" {
		if unspecified(host) {
			f.add(section+".advertise", "must be set when %s.listen is %s: others can't dial an unspecified address",
				section, listen)
		}
		return
	}
	ahost, aport, err := splitAddress(advertise, usual)
	switch {
	case err != nil:
		f.add(section+".advertise", "%v", err)
	case ahost == "" || (aport == "0" && port != "0"):
		f.add(section+".advertise", "%q is not host:port that others can dial", advertise)
	case unspecified(ahost):
		f.add(section+".advertise", "%s is an unspecified address; others can't dial it", advertise)
	case loopback(ahost) && !loopback(host) && !unspecified(host):
		f.add(section+".advertise", "%s is loopback, but %s.listen is %s", advertise, section, listen)
	}
}

// AdvertiseAddress returns the address that peers dial.
func (cc Controller) AdvertiseAddress() string { return cmp.Or(cc.Advertise, cc.Listen) }

// AdvertiseAddress returns the address that peers dial.
func (a Agent) AdvertiseAddress() string { return cmp.Or(a.Advertise, a.Listen) }

// ParseLabels returns agent.labels in canonical form.
func (a Agent) ParseLabels() (cluster.Labels, error) {
	return cluster.ParseLabels(strings.Join(a.Labels, ","))
}
