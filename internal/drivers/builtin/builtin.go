// Package builtin resolves store addresses such as "postgresql" or "redis?password_file=/etc/redis/password" to the
// database drivers that are compiled into the agent. It does not handle exec files or drivers in other processes.
package builtin

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/naradctl/naradctl-plane/internal/drivers/contract"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
	"github.com/naradctl/naradctl-plane/internal/drivers/postgresql"
	"github.com/naradctl/naradctl-plane/internal/drivers/redis"
	"github.com/naradctl/naradctl-plane/internal/host/systemd"
)

var constructors = map[string]func(dbhost.Host) contract.Database{
	"postgresql": func(host dbhost.Host) contract.Database {
		host.OtherProduct = redis.Installations{}
		return postgresql.New(host)
	},
	"redis": func(host dbhost.Host) contract.Database {
		host.OtherProduct = postgresql.Installations{}
		return redis.New(host)
	},
}

// Is reports whether an address names a built-in driver.
func Is(address string) bool {
	name, _, _ := strings.Cut(address, "?")
	return constructors[strings.ToLower(name)] != nil
}

// New returns the driver that an address names. nodeHost is the node's advertised host, and stateDir a directory for
// the driver's own files.
func New(address, nodeHost, stateDir string) (contract.Database, error) {
	return build(address, nodeHost, "", stateDir)
}

// NewAt is like New, but the servers listen on host even if the address has a host option.
func NewAt(address, host, stateDir string) (contract.Database, error) {
	return build(address, host, host, stateDir)
}

func build(address, defaultHost, forcedHost, stateDir string) (contract.Database, error) {
	name, options, _ := strings.Cut(address, "?")
	if !Is(name) {
		return nil, fmt.Errorf("unknown driver %q: the built-in drivers are postgresql and redis", name)
	}
	host, err := dbhost.Parse(options, defaultHost, stateDir)
	if err != nil {
		return nil, fmt.Errorf("%s driver: %w", name, err)
	}
	host.Address = cmp.Or(forcedHost, host.Address)
	host.Dormant = Dormant
	return constructors[strings.ToLower(name)](host), nil
}

// Dormant lists this host's database servers that are stopped now, but start at boot.
func Dormant(ctx context.Context) []systemd.Dormant {
	if !systemd.Available() {
		return nil
	}
	return append(postgresql.Dormant(ctx), redis.Dormant(ctx)...)
}
