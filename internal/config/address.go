package config

import (
	"fmt"
	"net"
	"net/netip"
	"strconv"
	"strings"
)

// The ports that daemons listen on by default; they are proposed for an address that has none.
const (
	controllerPort = "7400"
	agentPort      = "7500"
)

// CheckController says what is wrong with the address of a controller, and how it is written.
func CheckController(text string) error { return checkAddress(text, controllerPort) }

// CheckAgent says what is wrong with the address of an agent, and how it is written.
func CheckAgent(text string) error { return checkAddress(text, agentPort) }

// checkAddress is for an address to dial. On its own host a daemon that listens on 0.0.0.0 is reached there, too.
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

// checkPeerAddress is for the address of a controller that others dial as well.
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

// splitAddress takes host:port apart. What a person may mean who wrote something else is told.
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
		// ::1:7400 is an address without a port as well, and hardly the one that was meant.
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

// validHost refuses what no resolver finds, such as 10.0.0.300: it would be asked again and again.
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
