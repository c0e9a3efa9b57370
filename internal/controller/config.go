package controller

import (
	"context"
	"crypto/x509"
	"time"

	"go.opentelemetry.io/otel/metric"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/health"
	"github.com/naradctl/naradctl-plane/proto/naradnode/v1/nodev1connect"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// Config is what a controller is started with. DefaultConfig has every default but Name.
type Config struct {
	// Name is this controller's name; it appears in heartbeats' answers.
	Name cluster.ControllerName
	// ClusterID is handed to agents and joining controllers.
	ClusterID cluster.ClusterID
	// LeaseTTL is how long a node may acknowledge writes to partitions with an outbound marker after it
	// sent a heartbeat. Shorter finds dead sources sooner; below a few heartbeats, one lost packet
	// stops writes.
	LeaseTTL time.Duration
	// DeadAfter is the silence after which a node is declared dead. It must exceed twice LeaseTTL, so
	// that the node has stopped acknowledging long before anybody takes over.
	DeadAfter time.Duration
	// SlowTick is how often the leader plans without a reason, as a safety net.
	SlowTick time.Duration
	// ProposeTimeout bounds one proposal; afterwards its outcome is unknown.
	ProposeTimeout time.Duration
	// BarrierTimeout bounds the confirmation of leadership; afterwards there is no leader.
	BarrierTimeout time.Duration
	// Version is what this program calls itself.
	Version string
	// Dial calls a daemon as its peers would, at the address that it advertises. An error says why they can't use it:
	// nobody answers, another daemon does, or its certificate is refused. expires is when its certificate does, also of
	// one that was refused; zero without TLS. Nil: nobody is dialled, and everybody counts as reachable.
	Dial func(ctx context.Context, d Daemon) (expires time.Time, err error)
	// Certificate returns the certificate that the daemon at an address serves. It may be nil.
	Certificate func(ctx context.Context, address string) (*x509.Certificate, error)
	// Room says why this controller's disk has no room for new topics and new moves; nil when it has.
	Room func() error
	// DiskHealth returns the result of probing this controller's disk. It may be nil.
	DiskHealth func() health.Report
	// Meter makes the instruments; nil makes none.
	Meter metric.Meter
	// Now is the clock of leases, grace periods and verdicts. Its times carry a monotonic reading, or come
	// from a clock that is never set.
	Now func() time.Time
	// Ask asks another controller which program it runs, and what its problems are; nil takes all for equal to this
	// one, and well.
	Ask func(ctx context.Context, address string) (*planev1.GetControllerStateResponse, error)
	// Agent returns the API of the agent at an address.
	Agent func(address string) Agent
	// DryRun returns the client for an agent's preflight checks. If it is nil, dry runs skip them.
	DryRun func(address string) nodev1connect.DryRunServiceClient
	// Start runs a proposal of a plan beside the round that planned it; nil starts a goroutine that Run waits for.
	Start func(propose func(context.Context))
}

// DefaultConfig returns the defaults.
func DefaultConfig() Config {
	return Config{
		LeaseTTL: 10 * time.Second, DeadAfter: 30 * time.Second, SlowTick: 5 * time.Second,
		ProposeTimeout: 10 * time.Second, BarrierTimeout: 3 * time.Second,
		Room: func() error { return nil }, Now: time.Now,
	}
}
