package access

import (
	"cmp"
	"crypto/x509"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// canonical returns the form in which host names and IP addresses are compared.
func canonical(host string) string {
	if ip := net.ParseIP(host); ip != nil {
		return ip.String()
	}
	return strings.ToLower(strings.TrimSuffix(host, "."))
}

// hostOf returns the canonical host of host:port, or "" if the address is malformed.
func hostOf(address string) string {
	host, _, _ := net.SplitHostPort(address)
	return canonical(host)
}

func isWildcard(name string) bool { return strings.HasPrefix(name, "*") }

// exactHosts lists the subject alternative names of a certificate, except wildcards.
func exactHosts(cert *x509.Certificate) (hosts []string) {
	for _, name := range cert.DNSNames {
		if name = canonical(name); name != "" && !isWildcard(name) && net.ParseIP(name) == nil {
			hosts = append(hosts, name)
		}
	}
	for _, ip := range cert.IPAddresses {
		hosts = append(hosts, ip.String())
	}
	return hosts
}

func hasHosts(cert *x509.Certificate) bool {
	return cert != nil && len(cert.DNSNames)+len(cert.IPAddresses) > 0
}

// identifies reports whether a certificate is that of the daemons on a canonical host.
func identifies(cert *x509.Certificate, host string, list cluster.Access) bool {
	if cert == nil || cert.VerifyHostname(host) != nil {
		return false
	}
	return acceptsWildcard(list, host) || slices.Contains(exactHosts(cert), host)
}

// admits reports whether a grant is an unexpired admission for a certificate. Wildcards never match.
func admits(g cluster.Grant, cert *x509.Certificate) bool {
	return g.Host != "" && g.Lives(time.Now()) && slices.Contains(exactHosts(cert), canonical(g.Host))
}

func admitted(cert *x509.Certificate, prefix string, list cluster.Access) bool {
	return slices.ContainsFunc(list.Grants, func(g cluster.Grant) bool {
		return strings.HasPrefix(g.Name, prefix) && admits(g, cert)
	})
}

func (g *Guard) isController(cert *x509.Certificate, list cluster.Access) bool {
	if !hasHosts(cert) {
		return false
	}
	member := func(address string) bool { return identifies(cert, hostOf(address), list) }
	return slices.ContainsFunc(g.Controllers(), member) || admitted(cert, cluster.ControllerAdmission, list)
}

// nodeHosts caches the hosts of all nodes, so that the cost of a check does not grow with the cluster.
type nodeHosts struct {
	hosts  map[string]bool
	loaded time.Time
}

func (n *nodeHosts) match(cert *x509.Certificate, list cluster.Access) bool {
	if slices.ContainsFunc(exactHosts(cert), func(host string) bool { return n.hosts[host] }) {
		return true
	}
	if slices.ContainsFunc(cert.DNSNames, isWildcard) {
		for host := range n.hosts {
			if identifies(cert, host, list) {
				return true
			}
		}
	}
	return false
}

// isNode reports whether the caller is on the host of a member or of an admitted node.
func (c *Caller) isNode() bool {
	return hasHosts(c.cert) && (c.onMemberHost() || admitted(c.cert, cluster.NodeAdmission, c.list))
}

func (c *Caller) onMemberHost() bool {
	cached := c.guard.nodes.Load()
	if cached != nil && time.Since(cached.loaded) < recheckInterval && cached.match(c.cert, c.list) {
		return true
	}
	// A refusal is never based on the cache: the node may have joined a moment ago.
	cached = &nodeHosts{hosts: map[string]bool{}, loaded: time.Now()}
	for _, address := range c.guard.Nodes() {
		cached.hosts[hostOf(address)] = true
	}
	c.guard.nodes.Store(cached)
	return cached.match(c.cert, c.list)
}

// nodeRequest is a request that an agent makes on behalf of its node.
type nodeRequest interface{ GetNodeId() string }

// actFor returns an error unless the caller may act for the node that a request names.
func (c *Caller) actFor(req nodeRequest) error {
	id, host := req.GetNodeId(), suggestedHost(c.cert)
	// A displaced agent is not at its node's address. Its heartbeat changes nothing, and shows in the status only if it
	// has a store ID that the cluster knows.
	if heartbeat, ok := req.(*planev1.HeartbeatRequest); ok && heartbeat.GetDisplacedStoreId() != "" {
		return nil
	}
	address, member := c.guard.Node(cluster.NodeID(id))
	if register, ok := req.(*planev1.RegisterNodeRequest); ok && register.GetAddress() != "" {
		host = hostOf(register.GetAddress())
		if !identifies(c.cert, host, c.list) {
			err := forbidden("the certificate of %s does not name the host of node %s at %s: "+
				"an agent may only act for its own node", c.Name, id, register.GetAddress())
			err.OwnerAddress = address
			return err
		}
	}
	if admission, _ := c.list.Grant(cluster.NodeAdmission + id); admits(admission, c.cert) {
		return nil
	}
	if member {
		if identifies(c.cert, hostOf(address), c.list) {
			return nil
		}
		err := forbidden("node %s is registered at %s, which the certificate of %s does not name; "+
			"if the node has moved, an admin can run: %s", id, address, c.Name, admitCommand(id, host))
		err.OwnerAddress = address
		return err
	}
	// The heartbeat of a non-member only returns NOT_FOUND, which tells a decommissioned agent to exit.
	if _, heartbeat := req.(*planev1.HeartbeatRequest); heartbeat || c.onMemberHost() {
		return nil
	}
	err := forbidden("node %s is not admitted to the cluster; an admin can run: %s", id, admitCommand(id, host))
	err.Kind, err.Name = cluster.KindNode, id
	return err
}

// admitCommand returns the command that admits a daemon. Operators paste the command into a shell, so a malformed name
// or host is replaced with a placeholder.
func admitCommand(name, host string) cmdline.Command {
	if cluster.ValidateNodeID(cluster.NodeID(name)) != nil {
		name = "NAME"
	}
	if cluster.ValidateHost(host) != nil {
		host = "HOST"
	}
	return cmdline.AccessAdmit.With(name, "--host", host)
}

// suggestedHost picks the name by which to admit a certificate. It avoids names that many certificates share.
func suggestedHost(cert *x509.Certificate) (fallback string) {
	for _, host := range exactHosts(cert) {
		if host != "localhost" && host != "127.0.0.1" && host != "::1" {
			return host
		}
		fallback = cmp.Or(fallback, host)
	}
	return fallback
}
