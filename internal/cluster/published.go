package cluster

import (
	"net"
	"net/netip"
	"regexp"
	"strconv"
	"strings"
)

// hostNamePattern excludes every character that is special in a URL or in a proxy's configuration.
var hostNamePattern = regexp.MustCompile(`^[A-Za-z0-9_][A-Za-z0-9_.-]{0,253}$`)

// PublishedAddress converts the address in a driver's description to the HOST:PORT that clients dial. An empty or
// wildcard host stands for agentHost, which the node advertises. An empty address stays empty.
func PublishedAddress(published, agentHost string) (string, error) {
	if published == "" {
		return "", nil
	}
	host, portText, _ := net.SplitHostPort(published)
	port, err := strconv.ParseUint(portText, 10, 16)
	if err != nil || port == 0 {
		return "", Invalid("address", "%.100q is not HOST:PORT with a port from 1 to 65535, such as :8500", published)
	}
	if host == "" || host == "*" || net.ParseIP(host).IsUnspecified() {
		host = agentHost
	}
	ip, err := netip.ParseAddr(host)
	isName := hostNamePattern.MatchString(host) && strings.Trim(host, "0123456789.") != ""
	switch {
	case err != nil && !isName, ip.Zone() != "":
		return "", Invalid("address", "%.100q is neither a host name nor an IP address without a zone", host)
	case isLoopbackHost(host) && !isLoopbackHost(agentHost):
		// On a client's host, a loopback address would lead to a different service.
		return "", Invalid("address", "other hosts cannot reach %s: bind the service to %s", published, agentHost)
	}
	return net.JoinHostPort(host, strconv.FormatUint(port, 10)), nil
}

func isLoopbackHost(host string) bool {
	return strings.EqualFold(host, "localhost") || net.ParseIP(host).IsLoopback()
}
