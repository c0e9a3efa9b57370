package compose

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/drivers/compose/engine"
	"github.com/naradctl/naradctl-plane/internal/host/systemd"
)

// Name is the driver's address, which options may follow: "compose?socket=/run/podman/podman.sock".
const Name = "compose"

// Driver implements contract.Driver for Docker Compose projects, so that a project's containers stop and start with the
// move of its directory. The directory store calls the Driver. It is safe for concurrent use.
type Driver struct {
	// Dormant lists the stopped databases whose ports an arriving project must avoid. Set it before the first call.
	Dormant systemd.DormantServers

	engine *engine.Client
	// socket is the configured socket, or empty. host is the node's advertised host.
	socket, host string

	program atomic.Pointer[[]string] // see findProgram
	configs sync.Map                 // cachedConfig by directory
	graces  stopDeadlines
	killed  sync.Map // state.Killed by directory, because a full disk may not take it
	pulls   pulls

	absences     absenceTimes
	examinations sync.Map   // see examined
	trials       sync.Mutex // held while trial networks exist
	maintenance  func() bool
}

// Is reports whether an address names this driver.
func Is(address string) bool {
	name, _, _ := strings.Cut(address, "?")
	return strings.EqualFold(name, Name)
}

// Parse returns the driver that an address names. It does not contact the engine.
func Parse(address, host string) (*Driver, error) {
	_, query, _ := strings.Cut(address, "?")
	options, err := url.ParseQuery(query)
	if err != nil {
		return nil, fmt.Errorf("compose driver: %w", err)
	}
	for key := range options {
		if key != "socket" || !filepath.IsAbs(options.Get(key)) {
			return nil, fmt.Errorf("compose driver: invalid option %s: the only one is socket=/PATH", key)
		}
	}
	return New(options.Get("socket"), host), nil
}

// New returns a driver for the engine at a socket, or for the host's default engine if socket is empty.
func New(socket, host string) *Driver {
	return &Driver{engine: engine.New(socket), socket: socket, host: host}
}

// Describe implements driver.Driver. Images are compared before each move, so the store has a single version. It does
// not ask the engine, whose restart must not withdraw the store from the cluster.
func (*Driver) Describe(context.Context) (driver.Description, error) {
	return driver.Description{Version: "1", Needs: []string{runtime.GOARCH}}, nil
}

// Open implements driver.Driver.
func (d *Driver) Open(ctx context.Context, p driver.Partition, fresh bool) error {
	if fresh {
		return errors.New(`a Compose project cannot start empty: delete the topic, start the project, and adopt it`)
	}
	return d.Start(ctx, p)
}

// Check implements driver.Driver. It verifies that Compose can read the copy, and creates no container.
func (d *Driver) Check(ctx context.Context, p driver.Partition) (uint64, error) {
	recorded, err := readState(p.Directory)
	if err == nil {
		_, err = d.currentConfig(ctx, &project{dir: p.Directory, state: recorded})
	}
	return 0, err
}

// Files implements driver.Driver. Any file may change.
func (*Driver) Files(context.Context, driver.Partition, time.Duration) (driver.Files, error) {
	return driver.Files{}, nil
}

// lock takes the lock of a project's directory. A directory that does not exist needs no lock.
func lock(ctx context.Context, dir string) (unlock func(), err error) {
	f, err := os.Open(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return func() {}, nil
	}
	if err != nil {
		return nil, err
	}
	// Only contention is waited for. A file system without locks leaves the exclusion to the agent.
	for errors.Is(unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB), unix.EWOULDBLOCK) {
		if !backoff.Sleep(ctx, pollInterval) {
			err := fmt.Errorf("another process has locked %s to convert, start or stop its project: %w", dir, ctx.Err())
			return nil, errors.Join(err, f.Close())
		}
	}
	return func() { _ = f.Close() }, nil // nothing was written
}

// isLocked reports whether the lock of a project's directory is held.
func isLocked(dir string) bool {
	f, err := os.Open(dir)
	if err != nil {
		return false
	}
	defer f.Close()
	return errors.Is(unix.Flock(int(f.Fd()), unix.LOCK_SH|unix.LOCK_NB), unix.EWOULDBLOCK)
}

// inside reports whether path is dir or below it.
func inside(path, dir string) bool {
	rel, err := filepath.Rel(dir, path)
	return err == nil && filepath.IsLocal(rel)
}

// resolve follows the symbolic links in the part of a path that exists.
func resolve(path string) string {
	if real, err := filepath.EvalSymlinks(path); err == nil {
		return real
	}
	if parent := filepath.Dir(path); parent != path {
		return filepath.Join(resolve(parent), filepath.Base(path))
	}
	return path
}
