package access

import (
	"crypto/x509"
	"fmt"
	"net"
	"slices"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
)

const (
	maxProbes     = 256 // daemons whose certificates are fetched concurrently
	maxHostsNamed = 5   // hosts listed in one warning
)

func acceptsWildcard(list cluster.Access, host string) bool {
	_, listed := slices.BinarySearch(list.WildcardHosts, host)
	return listed || !list.ExactHosts
}

func hasDNSName(address string) bool { return net.ParseIP(hostOf(address)) == nil }

// ReliesOnWildcard reports whether a certificate covers the host of an address only through a wildcard.
func ReliesOnWildcard(cert *x509.Certificate, address string) bool {
	host := hostOf(address)
	return cert.VerifyHostname(host) == nil && !slices.Contains(exactHosts(cert), host)
}

// WildcardHosts returns the sorted hosts whose daemons would be locked out if wildcards were refused. It calls fetch
// concurrently for the certificate served at each address. An unreachable daemon keeps what list allows it today.
func WildcardHosts(list cluster.Access, addresses []string, fetch func(string) (*x509.Certificate, error)) []string {
	hosts := make([]string, len(addresses))
	var probes errgroup.Group
	probes.SetLimit(maxProbes)
	for i, address := range addresses {
		if !hasDNSName(address) {
			continue
		}
		probes.Go(func() error {
			needed := acceptsWildcard(list, hostOf(address))
			if cert, err := fetch(address); err == nil {
				needed = ReliesOnWildcard(cert, address)
			}
			if needed {
				hosts[i] = hostOf(address)
			}
			return nil
		})
	}
	_ = probes.Wait() // no probe returns an error
	hosts = slices.DeleteFunc(hosts, func(host string) bool { return host == "" })
	slices.Sort(hosts)
	return slices.Compact(hosts)
}

// Warnings describes how wildcard certificates weaken access control for the daemons at addresses.
func Warnings(list cluster.Access, addresses []string) []string {
	enforce := cmdline.AccessEnforce.With("on")
	switch {
	case !list.Enforced:
		return nil
	case !list.ExactHosts && slices.ContainsFunc(addresses, hasDNSName):
		return []string{"any wildcard certificate that covers a daemon's host has that daemon's access; " +
			"to restrict this, run: " + cmdline.All(cmdline.Upgrade.With("--finish"), enforce).String()}
	case len(list.WildcardHosts) > 0:
		hosts := strings.Join(list.WildcardHosts[:min(len(list.WildcardHosts), maxHostsNamed)], ", ")
		if more := len(list.WildcardHosts) - maxHostsNamed; more > 0 {
			hosts += fmt.Sprintf(" and %d more", more)
		}
		return []string{"any wildcard certificate that covers " + hosts + " has the access of the daemons there, " +
			"because those daemons used a wildcard certificate or were unreachable; give each host its own " +
			"certificate, then run: " +
			enforce.String()}
	}
	return nil
}
