package config

import (
	"fmt"
	"net"
	"net/netip"
	"strconv"
	"strings"
)

// The daemons' default ports, which errors suggest for an address without one.
const (
	controllerPort = "7400"
	agentPort      = "7500"
)

// CheckController validates a controller's address. The error suggests a correction.
func CheckController(text string) error { return checkAddress(text, controllerPort) }

// CheckAgent validates an agent's address. The error suggests a correction.
func CheckAgent(text string) error { return checkAddress(text, agentPort) }

// checkAddress validates an address to dial. It accepts 0.0.0.0, which reaches a daemon on the same host. usual is the
// port that an error suggests.
func checkAddress(text, usual string) error {
	host, port, err := splitAddress(text, usual)
	switch {
	case err != nil:
		return err
	case host == "" || port == "0":
		return fmt.Errorf("%q is not host:port, such as 10.0.0.1:%s: it cannot be dialed", text, usual)
	}
	return nil
}

// checkPeerAddress validates a controller address that other hosts dial too.
func checkPeerAddress(text string) error {
	if err := CheckController(text); err != nil {
		return err
	}
	if host, _, _ := net.SplitHostPort(text); unspecified(host) {
		return fmt.Errorf("%q is not host:port of one host: it is a wildcard listen address, which cannot be dialed",
			text)
	}
	return nil
}

// splitAddress splits host:port. For malformed input, the error suggests the likely intent. usual is the port to
// suggest if text has no port.
func splitAddress(text, usual string) (host, port string, err error) {
	host, port, err = net.SplitHostPort(text)
	if err == nil && validPort(port) && validHost(host) {
		return host, port, nil
	}
	_, bare, ok := strings.Cut(text, "://")
	if !ok {
		bare = text
	}
	bare, _, _ = strings.Cut(bare, "/")
	meant := []string{bare, net.JoinHostPort(bare, usual)}
	if i := strings.LastIndexByte(bare, ':'); i > 0 {
		// ::1:7400 is a valid IPv6 address, but [::1]:7400 was probably intended.
		meant = append([]string{net.JoinHostPort(bare[:i], bare[i+1:])}, meant...)
	}
	for _, m := range meant {
		if host, port, err := net.SplitHostPort(m); err == nil && host != "" && validPort(port) && validHost(host) {
			return "", "", fmt.Errorf("%q is not host:port: write %s", text, m)
		}
	}
	return "", "", fmt.Errorf("%q is not host:port, such as 10.0.0.1:%s", text, usual)
}

func validPort(s string) bool {
	_, err := strconv.ParseUint(s, 10, 16)
	return err == nil
}

// validHost rejects hosts that can never resolve, such as 10.0.0.300. A daemon would otherwise retry forever.
func validHost(host string) bool {
	if strings.ContainsAny(host, " \t/@,;=") {
		return false
	}
	if strings.Contains(host, ":") || (strings.Contains(host, ".") && strings.Trim(host, "0123456789.") == "") {
		_, err := netip.ParseAddr(host)
		return err == nil
	}
	return true
}

func loopback(host string) bool {
	if host == "localhost" {
		return true
	}
	ip := net.ParseIP(host)
	return ip != nil && ip.IsLoopback()
}

func unspecified(host string) bool {
	if host == "" {
		return true
	}
	ip := net.ParseIP(host)
	return ip != nil && ip.IsUnspecified()
}
