package dbhost

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/listen"
)

const (
	onlineTarget = "network-online.target"
	// addressPoll is the interval at which a missing address is looked for.
	addressPoll = 250 * time.Millisecond
	// partialWait bounds the wait of a server that other hosts could already reach at another address.
	partialWait = 30 * time.Second
)

// AwaitAddresses delays a server's start while the host is still configuring one of its listening addresses. The agent
// does not wait for the network at boot, and a server that can bind only some of its addresses never retries the
// others. The wait ends when systemd reports the network as configured, even if an address is still missing.
func (h Host) AwaitAddresses(ctx context.Context, addresses []string) error {
	if !h.Systemd {
		return nil
	}
	return awaitAddresses(ctx, addresses, partialWait, networkPending)
}

func awaitAddresses(
	ctx context.Context, addresses []string, partialWait time.Duration, pending func(context.Context) bool,
) error {
	var wanted []string
	for _, address := range addresses {
		// Redis marks an optional address with a dash, and has the wildcard "::*".
		address = strings.TrimPrefix(address, "-")
		if !strings.HasSuffix(address, "*") && !listen.IsLoopback(address) {
			wanted = append(wanted, address)
		}
	}
	for start := time.Now(); ; {
		missing := slices.DeleteFunc(slices.Clone(wanted), func(a string) bool { return !lacksAddress(ctx, a) })
		partial := len(missing) < len(wanted)
		if len(missing) == 0 || partial && time.Since(start) >= partialWait || !pending(ctx) {
			return ctx.Err()
		}
		if !backoff.Sleep(ctx, addressPoll) {
			return fmt.Errorf("waiting for the host's network to configure %s: %w", missing[0], ctx.Err())
		}
	}
}

// lacksAddress reports whether an address is not assigned to this host, or does not resolve.
func lacksAddress(ctx context.Context, address string) bool {
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", net.JoinHostPort(address, "0"))
	if err == nil {
		_ = listener.Close()
	}
	return errors.Is(err, syscall.EADDRNOTAVAIL) || errors.As(err, new(*net.DNSError))
}

// networkPending reports whether systemd is still waiting for the network. It also starts network-online.target,
// because systemd activates that target only on demand.
func networkPending(ctx context.Context) bool {
	state, err := systemctl(ctx, "show", "--value", "--property", "ActiveState", onlineTarget)
	if err != nil || state == "active" {
		return false
	}
	_, err = systemctl(ctx, "start", "--no-block", onlineTarget)
	return err == nil
}

// Unbound returns the IP addresses in a list on which the process does not listen, other than loopback.
func (p Process) Unbound(addresses []string, port int) (unbound []string) {
	listeners, err := p.Listeners()
	if err != nil || slices.ContainsFunc(addresses, func(a string) bool {
		return a == "*" || net.ParseIP(a).IsUnspecified()
	}) {
		return nil
	}
	for _, address := range addresses {
		ip := net.ParseIP(address)
		if ip.IsGlobalUnicast() && !slices.Contains(listeners, TCP(ip.String(), port)) {
			unbound = append(unbound, address)
		}
	}
	return unbound
}
