package compose

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/naradctl/naradctl-plane/internal/drivers/compose/engine"
	"github.com/naradctl/naradctl-plane/internal/host/hostcmd"
)

// The container engine runs a project, and the user may stop and start the project at any time. The driver only
// remembers which services were running. The agent uses that record to start the services that stay down after a reboot
// or a restart of the engine.

const (
	// downTime is how long a project that someone has taken down is left alone.
	downTime = 30 * time.Second
	// outliveTime is how long other containers must keep running after a container exits, to rule out an outage as the
	// cause of the exit.
	outliveTime = 30 * time.Second
	// recoveryTime is how long after its start an engine may record the exits of the containers that a crash has left.
	recoveryTime = time.Minute
)

// interrupted reports whether a container ran until the engine or the host went down, and has not been started since,
// although others have. An engine starts only those with a restart policy, and a server that it stops may exit with 0.
func (p *project) interrupted(c container) bool {
	was, known := p.Services[c.service()]
	if c.State.Running || !known || was.Condition == stopped || !p.runs() || p.awaited(c.service()) {
		return false
	}
	if c.State.StartedAt.IsZero() { // a start of the agent was cut short, or the user's is in progress
		return p.Stopping
	}
	if c.State.StartedAt.After(p.engineStart) || c.State.FinishedAt.After(p.engineStart.Add(recoveryTime)) {
		return false
	}
	// With live-restore, containers outlast the engine.
	return !slices.ContainsFunc(p.containers, func(other container) bool {
		return other.State.Running && other.State.StartedAt.Before(p.engineStart)
	})
}

// engineStart returns when the engine was last started. The engine's socket is created at boot, and Docker writes
// docker.pid in the same directory at each start.
func (d *Driver) engineStart() (latest time.Time) {
	socket := d.engine.Socket()
	for _, path := range []string{socket, filepath.Join(filepath.Dir(socket), "docker.pid")} {
		if info, err := os.Stat(path); err == nil && info.ModTime().After(latest) {
			latest = info.ModTime()
		}
	}
	return latest
}

// awaited reports whether another service waits for a service to complete.
func (p *project) awaited(name string) bool {
	return slices.ContainsFunc(p.containers, func(c container) bool {
		return strings.Contains(","+c.summary.Labels[labelDependsOn], ","+name+":"+whenCompleted)
	})
}

// remembered returns the recorded service states of a running project, updated with lasting changes: services that have
// started, recovered, been scaled or ended. Removed services of a profile are dropped. c may be nil.
func (p *project) remembered(c *config, now time.Time) map[string]serviceState {
	services := p.known(now)
	observed := p.observed(now)
	for name, is := range observed {
		was := services[name]
		optional := c != nil && len(c.Services[name].Profiles) > 0
		ended := !slices.ContainsFunc(p.containers, func(one container) bool {
			done := one.finished() || optional && !one.State.Running
			settled := !one.State.StartedAt.IsZero() && now.Sub(one.State.FinishedAt) >= outliveTime
			return one.service() == name && !(done && settled && !p.interrupted(one))
		})
		steady := func(s serviceState) bool { return s.Condition == running || s.Condition == healthy }
		if ended || was.Condition == stopped && is.Condition != stopped ||
			steady(is) && (!steady(was) || is.Replicas != was.Replicas) {
			services[name] = is
		}
	}
	if c != nil { // a profile's service that was removed
		maps.DeleteFunc(services, func(name string, _ serviceState) bool {
			return len(c.Services[name].Profiles) > 0 && observed[name].Replicas == 0 && p.noRecentStart(now)
		})
	}
	return services
}

// done reports whether no container has been started recently, so that no "compose up" seems to be in progress.
func (p *project) noRecentStart(now time.Time) bool {
	return !slices.ContainsFunc(p.containers, func(c container) bool {
		return now.Sub(c.State.StartedAt) < outliveTime || c.State.StartedAt.IsZero()
	})
}

// remember records how a running project was started, and which services run. Only its containers show that. After an
// error the next probe tries again. started means that the agent has found the project running after a start or a stop.
func (d *Driver) remember(ctx context.Context, dir string, started bool) {
	unlock, err := lock(ctx, dir)
	if err != nil {
		return
	}
	defer unlock()
	p, err := d.find(ctx, dir)
	if err != nil || !p.runs() || p.Stopping && !started {
		return
	}
	c, _ := d.recentConfig(ctx, p) // the project keeps running while its files are being edited
	d.killed.Delete(dir)
	p.Services, p.Killed, p.Stopping = p.remembered(c, time.Now()), nil, false
	if c != nil && !d.examined(p) {
		if names, err := d.shellVariables(ctx, p, c); err == nil {
			p.Variables = names
			d.examinations.Store(dir, p.runningIDs())
		}
	}
	_ = p.write(dir)
}

// examined reports whether state.Variables describes the running containers.
func (d *Driver) examined(p *project) bool {
	ids, _ := d.examinations.Load(p.dir)
	return ids == p.runningIDs()
}

func (p *project) runningIDs() (ids string) {
	for _, c := range p.containers {
		if c.State.Running {
			ids += c.id()
		}
	}
	return ids
}

// outdated reports whether remember would change the record.
func (d *Driver) outdated(p *project, c *config, now time.Time) bool {
	return p.runs() && !p.Stopping && (c != nil && !d.examined(p) ||
		!maps.EqualFunc(p.Services, p.remembered(c, now), func(a, b serviceState) bool {
			return a.Condition == b.Condition && a.Replicas == b.Replicas
		}))
}

// absenceTimes records, by directory, when a project was first seen to have lost all containers. The time is zero while
// the project has containers. The zero value is ready for use.
type absenceTimes struct {
	mu    sync.Mutex
	since map[string]time.Time
}

// note records whether a project has containers now, and returns when the containers were first found missing. The
// result is zero if containers are present, or were never seen.
func (a *absenceTimes) note(dir string, present bool, now time.Time) time.Time {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.since == nil {
		a.since = map[string]time.Time{}
	}
	if since, seen := a.since[dir]; present {
		a.since[dir] = time.Time{}
	} else if seen {
		a.since[dir] = cmp.Or(since, now)
	}
	return a.since[dir]
}

func (a *absenceTimes) forget(dir string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	delete(a.since, dir)
}

// stopCodes are the exit codes of a container that was told to stop: after a clean exit, SIGINT, SIGKILL or SIGTERM.
var stopCodes = []int{0, 130, exitKilled, 143}

// leftAloneUntil returns when the agent may start a project that its user seems to have stopped or taken down.
func (p *project) leftAloneUntil() time.Time {
	if p.Stopping || p.runs() {
		return time.Time{}
	}
	if len(p.containers) == 0 {
		return p.absent.Add(downTime)
	}
	var latest time.Time
	var deliberate bool
	for _, c := range p.containers {
		changed := c.State.FinishedAt
		if c.State.StartedAt.IsZero() {
			changed = time.Unix(c.summary.Created, 0)
		}
		if changed.After(latest) {
			latest, deliberate = changed, slices.Contains(stopCodes, c.State.ExitCode)
		}
	}
	if !deliberate || latest.Before(p.engineStart) || latest.After(time.Now()) { // the clock may have been set back
		return time.Time{}
	}
	return latest.Add(downTime)
}

var errEngineStopped = errors.New("the container engine is stopped, and is left so during the maintenance of its node")

// SetMaintenance implements contract.Containers.
func (d *Driver) SetMaintenance(active func() bool) { d.maintenance = active }

// listContainers lists all containers, and is the first call in every use of the engine. In maintenance the call fails
// if Docker is stopped, because connecting would start Docker through its socket unit. Podman needs no such check: its
// service runs only on demand, and starts no container.
func (d *Driver) listContainers(ctx context.Context) ([]engine.Summary, error) {
	if d.maintenance != nil && d.maintenance() && resolve(d.engine.Socket()) == "/run/docker.sock" {
		switch hostcmd.UnitProperty(ctx, "docker.service", "ActiveState") {
		case "inactive", "deactivating", "failed":
			if hostcmd.UnitProperty(ctx, "docker.socket", "ActiveState") == "active" {
				return nil, fmt.Errorf("%w: start it with %q", errEngineStopped,
					hostcmd.Root("systemctl", "start", "docker"))
			}
		}
	}
	return d.engine.Containers(ctx)
}
