// Package execdriver drives a service through shell commands from a YAML file. Open starts the service and verifies
// that a process serves the directory. Freeze stops the service and verifies that no process can still modify the
// files.
//
// The driver keeps no durable state, so the agent can restart at any time while the service runs.
package execdriver

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"regexp"
	"strings"
	"sync"
	"time"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/host/openfiles"
	"github.com/naradctl/naradctl-plane/internal/host/textfile"
)

// Commands holds a store's shell scripts. Each runs with "sh -e", so it stops at the first failing line. The
// placeholders {partition}, {topic}, {index} and {directory} are replaced with the partition's values.
type Commands struct {
	// Version prints the version of the file format. The first number in its output is used.
	Version string `yaml:"version"`
	// Needs are commands that each print another property that must match on both hosts of a move.
	Needs []string `yaml:"needs"`
	// Create initializes a new, empty directory. May be empty.
	Create string `yaml:"create"`
	// Start starts the service and returns once it serves clients. It must succeed if the service is already running.
	Start string `yaml:"start"`
	// Stop returns once the service has exited. It must succeed if the service is not running.
	Stop string `yaml:"stop"`
	// Hold tells the service not to rewrite large files while a move copies them, and Release ends the hold. Both must
	// be idempotent. They are optional, but must be set together.
	Hold    string `yaml:"hold"`
	Release string `yaml:"release"`
	// Check fails if the service could not start on a copy. Anything that it starts must be unreachable for clients.
	// May be empty.
	Check string `yaml:"check"`
	// Offer runs on the source before a move, and Preflight on the destination with Offer's output in $offer. Both are
	// optional and read-only. If one fails, the move is blocked before anything is stopped.
	Offer     string `yaml:"offer"`
	Preflight string `yaml:"preflight"`
	// Health fails or hangs if the running service does not answer. May be empty.
	Health string `yaml:"health"`
	// NumericOwners keeps the IDs of the files' users and groups. Otherwise a move keeps their names.
	NumericOwners bool `yaml:"numeric_owners"`
	// Files holds the patterns of driver.Files.
	Files struct {
		Sealed   []string `yaml:"sealed"`
		Appended []string `yaml:"appended"`
		Omitted  []string `yaml:"omitted"`
	} `yaml:"files"`
}

// Driver implements driver.Driver by running Commands.
type Driver struct {
	commands  Commands
	stopGrace time.Duration

	mu        sync.Mutex
	described driver.Description
	until     time.Time // when described expires

	holds  sync.Mutex
	pauses map[string]*holdState // by partition

	servers      sync.Map // []openfiles.Process by driver.Partition; see NoteServers
	stopWarnings sync.Map // string by driver.Partition
}

const (
	// startWait is how long to wait for a process to serve the directory after the start command has returned.
	startWait   = 10 * time.Second
	pollStarted = 50 * time.Millisecond
	holdTime    = 30 * time.Second
	releaseTime = 10 * time.Second
	// describeEvery is how long the output of the version and needs commands is cached. It changes only when the
	// service is upgraded.
	describeEvery = time.Minute
)

// Load reads the commands from a YAML file.
func Load(path string) (*Driver, error) {
	var c Commands
	if err := textfile.DecodeYAML(path, &c); err != nil {
		return nil, err
	}
	out, err := New(c)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return out, nil
}

// New validates the commands and returns their driver.
func New(c Commands) (*Driver, error) {
	for _, needed := range []struct{ key, command string }{{"version", c.Version}, {"start", c.Start},
		{"stop", c.Stop}} {
		if strings.TrimSpace(needed.command) == "" {
			return nil, fmt.Errorf("%s: this command is required", needed.key)
		}
	}
	if (c.Hold == "") != (c.Release == "") {
		return nil, errors.New("hold and release must be set together")
	}
	d := &Driver{commands: c, stopGrace: defaultStopGrace, pauses: map[string]*holdState{}}
	return d, d.files().Validate()
}

func (d *Driver) files() driver.Files { return driver.Files(d.commands.Files) }

// NumericOwners reports whether a move keeps the IDs of owners instead of their names.
func (d *Driver) NumericOwners() bool { return d.commands.NumericOwners }

var number = regexp.MustCompile(`[0-9]+`)

// Describe implements driver.Driver.
func (d *Driver) Describe(ctx context.Context) (driver.Description, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if time.Now().Before(d.until) {
		return d.described, nil
	}
	var out driver.Description
	text, err := run(ctx, "version", d.commands.Version, driver.Partition{})
	if errors.Is(err, context.DeadlineExceeded) && d.described.Version != "" {
		return d.described, nil // the host is busy, so keep the previous description
	}
	if err != nil {
		return out, err
	}
	if out.Version = number.FindString(text); out.Version == "" {
		return out, fmt.Errorf("version: no number found in %q", text)
	}
	for _, command := range d.commands.Needs {
		text, err := run(ctx, "needs", command, driver.Partition{})
		if err != nil {
			return out, err
		}
		out.Needs = append(out.Needs, text)
	}
	if d.commands.NumericOwners {
		out.Needs = append(out.Needs, "numeric owners") // a move back must not translate them either
	}
	d.described, d.until = out, time.Now().Add(describeEvery)
	return out, nil
}

// Open implements driver.Driver.
func (d *Driver) Open(ctx context.Context, p driver.Partition, fresh bool) error {
	entries, err := os.ReadDir(p.Directory)
	if fresh && errors.Is(err, fs.ErrNotExist) {
		err = os.MkdirAll(p.Directory, 0o700)
	}
	if err != nil {
		return err
	}
	if len(entries) == 0 {
		if !fresh {
			return fmt.Errorf("%s is empty: is its disk mounted?", p.Directory)
		}
		if _, err := run(ctx, "create", d.commands.Create, p); err != nil {
			return err
		}
	}
	return d.Start(ctx, p)
}

// Start is Open for a directory that the caller knows to be the partition's, even if it is empty.
func (d *Driver) Start(ctx context.Context, p driver.Partition) error {
	if _, err := run(ctx, "start", d.commands.Start, p); err != nil {
		return err
	}
	if err := d.awaitServer(ctx, p); err != nil {
		return err
	}
	// Release any hold that a previous run of the agent left behind.
	_, err := run(ctx, "release", d.commands.Release, p)
	return err
}

// awaitServer waits until a process serves the partition. The start command's success is not enough, because another
// service may have answered its readiness check.
func (d *Driver) awaitServer(ctx context.Context, p driver.Partition) error {
	dir := p.Directory
	for end := time.Now().Add(startWait); ; {
		servers, err := openfiles.Servers(dir)
		if err != nil || len(servers) > 0 || len(openfiles.Containers(dir)) > 0 {
			d.NoteServers(p, servers)
			return nil // if the processes cannot be inspected, trust the start command
		}
		if time.Now().After(end) {
			if _, err := run(ctx, "health", d.commands.Health, p); err != nil {
				return fmt.Errorf("start succeeded, but no process uses %s: %w", dir, err)
			}
			return fmt.Errorf("start succeeded, but no process uses %s: another service may be answering on its port",
				dir)
		}
		if !backoff.Sleep(ctx, pollStarted) {
			return fmt.Errorf("no process uses %s yet: %w", dir, ctx.Err())
		}
	}
}
