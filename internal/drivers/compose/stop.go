package compose

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/drivers/compose/engine"
)

const (
	// minGrace also overrides the timeout of zero that Compose sets on Podman 4.3.
	minGrace = 10 * time.Second
	// unlimitedGrace stands in for a container without a limit. It is below the agent's limit for a stop.
	unlimitedGrace = 4 * time.Minute
	// killTime is how long the engine may take beyond the grace period.
	killTime = 30 * time.Second
	// exitKilled is the exit code after SIGKILL.
	exitKilled = 137
)

// Freeze implements driver.Driver. It stops nothing unless the destination will know how to start the project.
func (d *Driver) Freeze(ctx context.Context, part driver.Partition) (uint64, error) {
	if recorded, err := readState(part.Directory); err == nil && recorded.Project == "" {
		p, err := d.find(ctx, part.Directory)
		if err == nil && len(p.containers) > 0 {
			err = p.write(p.dir)
		}
		if err != nil {
			return 0, err
		}
	}
	return 0, d.Close(ctx, part)
}

// Close implements driver.Driver. It stops the project's containers and removes them.
func (d *Driver) Close(ctx context.Context, part driver.Partition) error {
	unlock, err := lock(ctx, part.Directory)
	if err != nil {
		return err
	}
	defer unlock()
	p, err := d.find(ctx, part.Directory)
	if err != nil || len(p.containers)+len(p.oneOffs) == 0 {
		return err
	}
	if err := d.stop(ctx, p); err != nil {
		return err
	}
	defer d.absences.forget(p.dir) // its user has not taken it down
	// Removing a container would detach its anonymous volumes. A project with volumes never moves.
	return d.remove(ctx, slices.DeleteFunc(slices.Concat(p.containers, p.oneOffs), func(c container) bool {
		return slices.ContainsFunc(c.Mounts, func(m engine.Mount) bool {
			return m.Type == "volume" && !d.isTmpfs(ctx, m.Name)
		})
	}))
}

// isTmpfs reports whether a volume is known to keep nothing across a stop.
func (d *Driver) isTmpfs(ctx context.Context, name string) bool {
	v, err := d.engine.Volume(ctx, name)
	return err == nil && v.Options["type"] == "tmpfs"
}

// stop records the project's state and stops the containers, dependents first. The caller holds the directory's lock.
func (d *Driver) stop(ctx context.Context, p *project) error {
	c, _ := d.recentConfig(ctx, p) // without it, only hooks are skipped
	// After an interrupted stop or a failed start, the earlier record still says what must run.
	first := !p.Stopping
	if first {
		p.Services, p.Killed, p.Stopping = p.wanted(time.Now()), nil, true
		_ = p.write(p.dir) // a full or missing disk must not keep the project running; see Freeze
	}

	all := slices.Concat(p.containers, p.oneOffs)
	done := make([]chan struct{}, len(all))
	for i := range done {
		done[i] = make(chan struct{})
	}
	errs, killed := make([]error, len(all)), make([]bool, len(all))
	var group sync.WaitGroup
	for i, dependents := range stopOrder(all) {
		group.Go(func() {
			defer close(done[i])
			for _, j := range dependents {
				<-done[j]
			}
			if errs[i] = ctx.Err(); errs[i] == nil {
				d.graces.extend(p.dir, all[i].grace())
				killed[i], errs[i] = d.stopContainer(ctx, c, all[i])
			}
		})
	}
	group.Wait()
	for i, one := range all {
		if killed[i] && !slices.Contains(p.Killed, one.service()) {
			p.Killed = append(p.Killed, one.service())
		}
	}
	if d.killed.Store(p.dir, p.Killed); first {
		_ = p.write(p.dir) // StopWarning needs the file only after a restart of the agent
	}
	return errors.Join(errs...)
}

// stopOrder returns the indexes of each container's dependents, which must stop first. Containers that were created
// from different versions of the files can depend on each other, so an edge that would close a cycle is dropped.
func stopOrder(all []container) [][]int {
	before := make([][]int, len(all))
	var waitsFor func(i, j int, seen []bool) bool
	waitsFor = func(i, j int, seen []bool) bool {
		first := !seen[i]
		seen[i] = true
		return i == j || first && slices.ContainsFunc(before[i], func(k int) bool { return waitsFor(k, j, seen) })
	}
	for j, dependent := range all {
		for entry := range strings.SplitSeq(dependent.summary.Labels[labelDependsOn], ",") {
			name, _, _ := strings.Cut(entry, ":")
			for i, c := range all {
				if c.service() == name && !waitsFor(j, i, make([]bool, len(all))) {
					before[i] = append(before[i], j)
				}
			}
		}
	}
	return before
}

func (c container) grace() time.Duration {
	if c.Config.StopTimeout < 0 {
		return unlimitedGrace
	}
	return max(minGrace, time.Duration(c.Config.StopTimeout)*time.Second)
}

// stopContainer stops a container if it runs, and reports whether it had to be killed. cfg may be nil.
func (d *Driver) stopContainer(ctx context.Context, cfg *config, c container) (killed bool, err error) {
	if !c.State.Running && !c.summary.Active() {
		return false, nil
	}
	// The engine finishes a stop that its client has abandoned. It would then stop a container that a thaw relies on.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), c.grace()+killTime)
	defer cancel()
	if c.State.Paused {
		err = d.engine.Unpause(ctx, c.id())
	}
	if err == nil && cfg != nil && len(cfg.Services[c.service()].PreStop) > 0 {
		// Only Compose runs the hooks. If one fails, the container is stopped without them.
		_, _ = d.compose(ctx, cfg, "stop", "--timeout", strconv.Itoa(int(c.grace().Seconds())), c.service())
	}
	if err == nil {
		err = d.engine.Stop(ctx, c.id(), c.grace())
	}
	var after engine.Container
	if err == nil {
		after, err = d.engine.Inspect(ctx, c.id())
	}
	if err != nil && !errors.Is(err, engine.ErrNotFound) {
		return false, fmt.Errorf("stop container %s: %w", c.summary.Name(), err)
	}
	return after.State.ExitCode == exitKilled, nil
}

// remove removes stopped containers. Podman refuses to remove a container whose namespaces another container shares, so
// failed removals are retried as long as each round makes progress.
func (d *Driver) remove(ctx context.Context, containers []container) error {
	errs := make([]error, len(containers))
	var group sync.WaitGroup
	for i, c := range containers {
		group.Go(func() {
			if err := d.engine.Remove(ctx, c.id()); err != nil {
				errs[i] = fmt.Errorf("remove container %s: %w", c.summary.Name(), err)
			}
		})
	}
	group.Wait()
	var failed []container
	for i, c := range containers {
		if errs[i] != nil {
			failed = append(failed, c)
		}
	}
	if len(failed) == len(containers) {
		return errors.Join(errs...)
	}
	return d.remove(ctx, failed)
}

// stopDeadlines has, by directory, the time until which a container that is being stopped may keep running.
type stopDeadlines struct {
	mu    sync.Mutex
	until map[string]time.Time
}

func (g *stopDeadlines) extend(dir string, grace time.Duration) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.until == nil {
		g.until = map[string]time.Time{}
	}
	if end := time.Now().Add(grace); end.After(g.until[dir]) {
		g.until[dir] = end
	}
}

// StopDeadline implements contract.Containers. It advances as the stop reaches each container.
func (d *Driver) StopDeadline(p driver.Partition) time.Time {
	d.graces.mu.Lock()
	defer d.graces.mu.Unlock()
	return d.graces.until[p.Directory]
}

// StopWarning implements contract.Hooks.
func (d *Driver) StopWarning(p driver.Partition) string {
	recorded, _ := readState(p.Directory) // Close has reported the error
	if stored, ok := d.killed.Load(p.Directory); ok {
		recorded.Killed = stored.([]string)
	}
	return killWarning(recorded.Killed)
}

func killWarning(services []string) string {
	if len(services) == 0 {
		return ""
	}
	return "any data that was only in memory is lost, because the stop had to kill service " +
		strings.Join(services, ", service ")
}
