package execdriver

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/host/openfiles"
)

const (
	pollStopped = 10 * time.Millisecond
	// linger is how long files may stay open after the stop command has returned.
	linger = 5 * time.Second
	// defaultStopGrace is how long the stop command may keep running after the service has exited.
	defaultStopGrace = 30 * time.Second
)

var errStopHung = errors.New("it kept running after the service had exited")

// Freeze implements driver.Driver.
func (d *Driver) Freeze(ctx context.Context, p driver.Partition) (uint64, error) {
	d.stopWarnings.Delete(p)
	if err := d.Close(ctx, p); err != nil {
		return 0, err
	}
	// The fence does not keep out a container that has already mounted the directory.
	for end := time.Now().Add(linger); ; {
		writers, _ := openfiles.Sharers(p.Directory)
		if len(writers) == 0 {
			return 0, nil
		}
		if time.Now().After(end) || !backoff.Sleep(ctx, pollStopped) {
			return 0, fmt.Errorf("stop succeeded, but the container of %s can still write to %s: stop it before the "+
				"move", names(writers), p.Directory)
		}
	}
}

// NoteServers records the processes that serve a partition. A recorded process counts as using the directory until the
// process exits, even with no file open.
func (d *Driver) NoteServers(p driver.Partition, servers []openfiles.Process) {
	d.servers.Store(p, servers)
}

func (d *Driver) runningServers(p driver.Partition) []openfiles.Process {
	noted, _ := d.servers.Load(p)
	servers, _ := noted.([]openfiles.Process)
	return slices.DeleteFunc(slices.Clone(servers), func(s openfiles.Process) bool { return !s.Runs() })
}

func (d *Driver) idle(p driver.Partition) bool {
	return len(d.runningServers(p)) == 0 && openfiles.Idle(p.Directory)
}

// Close implements driver.Driver. It skips the stop command if no process uses the directory, because the command
// could then only stop an unrelated service with the same unit name or port.
func (d *Driver) Close(ctx context.Context, p driver.Partition) error {
	if d.idle(p) {
		return nil
	}
	if err := d.stop(ctx, p); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, linger)
	defer cancel()
	files := d.files()
	omit := func(path string, _ bool) bool { return files.IsOmitted(path) }
	for {
		// The agent proves afterwards that no writer remains.
		uses, err := openfiles.QuickWriters(p.Directory, omit)
		if err != nil {
			return err
		}
		remains := d.runningContainer(p)
		if len(uses) > 0 {
			remains = uses[0].String()
		}
		if remains == "" {
			d.servers.Delete(p) // a process that serves several partitions may outlive this one
			return nil
		}
		if !backoff.Sleep(ctx, pollStopped) {
			return fmt.Errorf("stop succeeded, but %s", remains)
		}
	}
}

// runningContainer describes a server that still has a writable bind mount of the directory.
func (d *Driver) runningContainer(p driver.Partition) string {
	for _, s := range d.runningServers(p) {
		if s.CanWriteThroughMount(p.Directory) {
			return fmt.Sprintf("%s still runs with a bind mount of %s", s, p.Directory)
		}
	}
	return ""
}

// stop runs the stop command. A service may take long to shut down, but a command that outlives it is killed.
func (d *Driver) stop(ctx context.Context, p driver.Partition) error {
	ctx, cancel := context.WithCancelCause(ctx)
	var watchdog sync.WaitGroup
	defer watchdog.Wait()
	defer cancel(nil)
	watchdog.Go(func() {
		lastUsed := time.Now()
		for backoff.Sleep(ctx, d.stopGrace/10) {
			if !d.idle(p) {
				lastUsed = time.Now()
			} else if time.Since(lastUsed) > d.stopGrace {
				cancel(errStopHung)
			}
		}
	})
	output, err := run(ctx, "stop", d.commands.Stop, p)
	d.stopWarnings.Store(p, warningsIn(output))
	return err
}
