package compose

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/naradctl/naradctl-plane/internal/drivers/compose/engine"
	"github.com/naradctl/naradctl-plane/internal/host/openfiles"
)

// The labels that Compose gives its containers.
const (
	labelProject   = "com.docker.compose.project"
	labelWorkDir   = "com.docker.compose.project.working_dir"
	labelFiles     = "com.docker.compose.project.config_files"
	labelEnvFiles  = "com.docker.compose.project.environment_file"
	labelService   = "com.docker.compose.service"
	labelOneOff    = "com.docker.compose.oneoff"
	labelDependsOn = "com.docker.compose.depends_on"
)

// project is a Compose project as the engine and the recorded state show it at one moment.
type project struct {
	dir string
	// state has the invocation of the newest container, if there is one.
	state
	// containers belong to services, and oneOffs were started by "compose run".
	containers, oneOffs []container
	// foreign are the host's other containers.
	foreign []engine.Summary
	// absent is when the driver first found the project's containers gone, or zero.
	absent      time.Time
	engineStart time.Time
}

type container struct {
	engine.Container
	summary engine.Summary
}

func (c container) id() string      { return c.summary.ID }
func (c container) service() string { return c.summary.Labels[labelService] }

// runs reports whether the container has processes.
func (c container) runs() bool { return c.State.Running && !c.State.Restarting }

// finished reports whether the container is a one-shot service that has nothing more to do. A server that was stopped
// may also exit with 0, but nearly every server has a restart policy or a published port.
func (c container) finished() bool {
	return !c.State.Running && c.State.ExitCode == 0 && !c.restarts() && len(c.HostConfig.PortBindings) == 0
}

// restarts reports whether the engine starts the container again after its latest exit.
func (c container) restarts() bool {
	policy := c.HostConfig.RestartPolicy.Name
	return policy == "always" || policy == "unless-stopped" || policy == "on-failure" && c.State.ExitCode != 0
}

// publishes reports whether a TCP port inside the container is published.
func (c container) publishes(port uint16) bool {
	_, published := c.HostConfig.PortBindings[fmt.Sprintf("%d/tcp", port)]
	return published
}

// servedPorts returns the sorted TCP ports inside the container that are published, and on which it listens now.
func (c container) servedPorts() (ports []uint16) {
	if !c.runs() || len(c.HostConfig.PortBindings) == 0 {
		return nil
	}
	for _, port := range openfiles.Find(c.State.Pid).NetworkPorts() {
		if c.publishes(port) {
			ports = append(ports, port)
		}
	}
	slices.Sort(ports)
	return slices.Compact(ports)
}

// stableUptime is how long a container that has crashed must run to count as recovered.
const stableUptime = 10 * time.Second

func (c container) condition(now time.Time) condition {
	switch {
	case !c.State.Running:
		return stopped
	case c.State.Restarting, c.State.Paused, c.State.Health.Status == "unhealthy",
		c.RestartCount > 0 && now.Sub(c.State.StartedAt) < stableUptime:
		return unstable
	case c.Config.Healthcheck.Command() != nil:
		return healthy // also if the engine's first check is yet to come, as after a recent move
	}
	return running
}

// find returns the project in dir. It has no containers if none was created there.
func (d *Driver) find(ctx context.Context, dir string) (*project, error) {
	recorded, err := readState(dir)
	if err != nil {
		return nil, err
	}
	all, err := d.listContainers(ctx)
	if err != nil {
		return nil, err
	}
	p := &project{dir: dir, state: recorded, engineStart: d.engineStart()}
	slices.SortFunc(all, func(a, b engine.Summary) int { return cmp.Compare(a.Name(), b.Name()) })
	if newest := newestIn(dir, recorded.WorkDir, all); newest != nil {
		p.invocation = invocationOf(dir, newest.Labels)
		p.Home = recorded.Home
	}
	for _, s := range all {
		if s.Labels[labelProject] != p.Project || !inside(workDirOf(s), dir) {
			p.foreign = append(p.foreign, s)
			continue
		}
		inspected, err := d.engine.Inspect(ctx, s.ID)
		switch {
		case errors.Is(err, engine.ErrNotFound): // removed since the listing
		case err != nil:
			return nil, fmt.Errorf("inspect container %s: %w", s.Name(), err)
		case s.Labels[labelOneOff] == "True":
			p.oneOffs = append(p.oneOffs, container{inspected, s})
		default:
			p.containers = append(p.containers, container{inspected, s})
		}
	}
	p.absent = d.absences.note(dir, len(p.containers) > 0, time.Now())
	return p, nil
}

// workDirOf returns the directory of a container's project, or "" if it has none.
func workDirOf(s engine.Summary) string {
	if dir := s.Labels[labelWorkDir]; filepath.IsAbs(dir) {
		return resolve(dir)
	}
	return ""
}

// newestIn returns the container whose labels describe the project in dir, or nil. "compose -f sub/compose.yaml" makes
// a subdirectory the working directory. known is the recorded working directory; if known is set, containers with
// another working directory are ignored.
func newestIn(dir, known string, all []engine.Summary) *engine.Summary {
	candidates := slices.DeleteFunc(slices.Clone(all), func(s engine.Summary) bool {
		at := workDirOf(s)
		return !inside(at, dir) || known != "" && at != absolute(dir, known) || s.Labels[labelOneOff] == "True"
	})
	if len(candidates) == 0 {
		return nil
	}
	if slices.ContainsFunc(candidates, engine.Summary.Active) {
		candidates = slices.DeleteFunc(candidates, func(s engine.Summary) bool { return !s.Active() })
	}
	return new(slices.MinFunc(candidates, func(a, b engine.Summary) int {
		return cmp.Or(cmp.Compare(len(workDirOf(a)), len(workDirOf(b))), cmp.Compare(b.Created, a.Created))
	}))
}

func invocationOf(dir string, labels map[string]string) invocation {
	paths := func(list string) (out []string) {
		for path := range strings.SplitSeq(list, ",") {
			if path != "" {
				out = append(out, relative(dir, filepath.Join(resolve(filepath.Dir(path)), filepath.Base(path))))
			}
		}
		return out
	}
	return invocation{
		Project: labels[labelProject], WorkDir: relative(dir, resolve(labels[labelWorkDir])),
		Files: paths(labels[labelFiles]), EnvFiles: paths(labels[labelEnvFiles]),
	}
}

func (p *project) runs() bool {
	return slices.ContainsFunc(p.containers, func(c container) bool { return c.State.Running })
}

// observed returns the state of each service that has a container. Replicas count with their worst condition.
func (p *project) observed(now time.Time) map[string]serviceState {
	order := []condition{stopped, unstable, running, healthy}
	services := map[string]serviceState{}
	for _, c := range p.containers {
		s := services[c.service()]
		if is := c.condition(now); s.Replicas == 0 || slices.Index(order, is) < slices.Index(order, s.Condition) {
			s.Condition = is
		}
		s.Replicas, s.Ports = s.Replicas+1, c.servedPorts()
		services[c.service()] = s
	}
	return services
}

// known returns the recorded state of each service, or the observed state for a service without a record.
func (p *project) known(now time.Time) map[string]serviceState {
	services := p.observed(now)
	maps.Copy(services, p.Services)
	return services
}

// wanted returns the services that a stop and a start at this moment would run.
func (p *project) wanted(now time.Time) map[string]serviceState {
	if !p.runs() {
		return p.known(now)
	}
	services := p.observed(now)
	for _, c := range p.containers {
		if p.interrupted(c) {
			services[c.service()] = p.Services[c.service()]
		}
	}
	return services
}

// checkName returns an error if Compose would take the containers of another directory for the project's.
func (p *project) checkName(name string) error {
	for _, s := range p.foreign {
		if s.Labels[labelProject] == name {
			return fmt.Errorf("another Compose project on this host, in %s, is also named %s",
				s.Labels[labelWorkDir], name)
		}
	}
	return nil
}
