package cluster

import "net/netip"

// Service describes the server in a data directory. Empty fields are unknown.
type Service struct {
	Directory string
	Listeners []netip.AddrPort
	Version   string
	// Log is a path, or the command that shows the log.
	Log string
	// Problem explains why details are missing.
	Problem string
}
