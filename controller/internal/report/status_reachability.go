package report

import (
	"fmt"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
)

// UnreachedService is a service that has moved, and that neither a client nor a check has reached since.
type UnreachedService struct {
	Partition string
	Node      cluster.NodeID
	// Address is the one that the product shows for the service. It is empty if no check has had a result yet.
	Address string
	// From names a daemon that could not connect, and Failure is the error. Both are empty if Address is on loopback.
	From, Failure string
}

func (s status) checkMovedServices() {
	// Count pending checks separately, to keep them from displacing failed checks in the capped list.
	var failed []UnreachedService
	pending := 0
	for _, u := range s.Unreached {
		if u.Address != "" {
			failed = append(failed, u)
		} else if pending++; pending <= MaxNamed {
			f := s.note("partition %s has moved to %s, and the check that clients reach it has no result yet",
				u.Partition, u.Node)
			f.Cause, f.Node, f.Partition = string(causeServiceUnreachable), string(u.Node), u.Partition
		}
	}
	for i, u := range failed[:min(len(failed), MaxNamed)] {
		_, port := splitAddress(u.Address)
		text := fmt.Sprintf("does not accept connections at %s from %s (%s), and no client has connected from another "+
			"host: open TCP port %s to the clients in the firewall of %s", u.Address, u.From, u.Failure, port, u.Node)
		if u.From == "" {
			text = fmt.Sprintf("accepts only local connections, at %s, and no client has connected: run the clients "+
				"on %s, or make the service listen on an address of that host and admit them (see docs/stores.md), "+
				"and then run %q", u.Address, u.Node, cmdline.StoreRestart.With(u.Partition))
		}
		if more := len(failed) - MaxNamed; more > 0 && i == MaxNamed-1 {
			text += fmt.Sprintf(" (more moved services with this problem: %d)", more)
		}
		f := s.add(degraded, causeServiceUnreachable, cmdline.None, "partition %s has moved to %s, but %s",
			u.Partition, u.Node, text)
		f.Node, f.Partition = string(u.Node), u.Partition
	}
}
