// Package execdriver drives a service through shell commands from a YAML file. Open starts the service and verifies
// that a process serves its directory. Freeze stops it and verifies that no process can still modify its files.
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

// Commands are lines for sh; the first that fails ends them. {partition}, {topic}, {index} and {directory} stand for
// the partition's.
type Commands struct {
	// Version prints something whose first number is the version of the files' format.
	Version string `yaml:"version"`
	// Needs print what else must be the same on both hosts of a move.
	Needs []string `yaml:"needs"`
	// Create fills a new, empty directory. May be empty.
	Create string `yaml:"create"`
	// Start returns when clients are served, and succeeds when they are already.
	Start string `yaml:"start"`
	// Stop returns when the service has ended, and succeeds when it has already.
	Stop string `yaml:"stop"`
	// Hold makes the service leave large files alone, for a move that copies them, and Release ends that. Both succeed
	// when it is so already. Both may be empty.
	Hold    string `yaml:"hold"`
	Release string `yaml:"release"`
	// Check fails if the store could not be started on a copy; no client may reach what it starts. May be empty.
	Check string `yaml:"check"`
	// Offer runs on the source before a move, and Preflight on the destination with Offer's output in $offer. Both are
	// optional and read-only. If one fails, the move is blocked before anything is stopped.
	Offer     string `yaml:"offer"`
	Preflight string `yaml:"preflight"`
	// Health fails or hangs if the running service does not answer. May be empty.
	Health string `yaml:"health"`
	// Files are patterns.
	Files struct {
		Sealed   []string `yaml:"sealed"`
		Appended []string `yaml:"appended"`
		Omitted  []string `yaml:"omitted"`
	} `yaml:"files"`
}

// Driver runs commands.
type Driver struct {
	commands  Commands
	stopGrace time.Duration

	mu        sync.Mutex
	described driver.Description
	until     time.Time // for how long that holds

	holds sync.Mutex
	held  map[string]*holdState // by partition
}

var _ driver.Driver = (*Driver)(nil)

const (
	// appear is for how long nobody may serve a directory after a start.
	appear      = 10 * time.Second
	pollStarted = 50 * time.Millisecond
	holdTime    = 30 * time.Second
	releaseTime = 10 * time.Second
	// describeEvery is how often the commands are run that say what the store is, which changes with its package.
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

// New returns the driver of commands.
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
	d := &Driver{commands: c, stopGrace: defaultStopGrace, held: map[string]*holdState{}}
	return d, d.files().Validate()
}

func (d *Driver) files() driver.Files { return driver.Files(d.commands.Files) }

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
		return d.described, nil // the host is busy: its store is what it was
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
	if _, err = run(ctx, "start", d.commands.Start, p); err != nil {
		return err
	}
	if err = served(ctx, p.Directory); err != nil {
		return err
	}
	// An agent that has ended may have left a hold.
	_, err = run(ctx, "release", d.commands.Release, p)
	return err
}

// served waits until a process serves a directory. What a start finds to answer may be another service.
func served(ctx context.Context, dir string) error {
	for end := time.Now().Add(appear); ; {
		servers, err := openfiles.Servers(dir)
		if err != nil || len(servers) > 0 {
			return nil // who can't see the store's processes has the command's word alone
		}
		if time.Now().After(end) {
			return fmt.Errorf("start succeeded, but no process uses %s: another service may be answering on its port",
				dir)
		}
		if !backoff.Sleep(ctx, pollStarted) {
			return fmt.Errorf("no process uses %s yet: %w", dir, ctx.Err())
		}
	}
}
