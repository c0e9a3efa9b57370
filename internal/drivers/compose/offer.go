package compose

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/drivers/compose/engine"
	"github.com/naradctl/naradctl-plane/internal/host/hostcmd"
	"github.com/naradctl/naradctl-plane/internal/host/openfiles"
	"github.com/naradctl/naradctl-plane/internal/listen"
)

// spec tells the destination what a project needs there. Agents of different releases exchange it.
type spec struct {
	Directory string `json:"directory"`
	Project   string `json:"project"`
	// Host and Program are the source's host and its engine's client, for advice.
	Host    string `json:"host"`
	Program string `json:"program"`
	// NoSudo means that the source lacks sudo.
	NoSudo bool `json:"no_sudo,omitempty"`

	Images []image `json:"images,omitempty"`
	// Networks lists the project's external networks, and Paths the host paths used outside the directory.
	Networks []string `json:"networks,omitempty"`
	Paths    []string `json:"paths,omitempty"`
	// Names are the containers' fixed names.
	Names []string `json:"names,omitempty"`
	Ports []port   `json:"ports,omitempty"`
	// Nets describes all networks, including the external ones.
	Nets []network `json:"nets,omitempty"`
	// Engine is nil if the source is of an earlier release.
	Engine *engineNeeds `json:"engine,omitempty"`
}

type port struct {
	Address netip.AddrPort `json:"address"`
	// Protocol is "tcp" or "udp".
	Protocol string `json:"protocol"`
}

// survey is the source's examination of a project.
type survey struct {
	*project
	config *config
	// services are those that a start would run.
	services []string
	// images has the image that each reference names now, and each container's own by its ID.
	images map[string]engine.Image
	// volumes is the result of declaredVolumes.
	volumes []string
	// injected and variables are the results of readInjected.
	injected  map[containerFile]string
	variables map[string]string
	podman    bool

	spec spec
	plan driver.Plan
}

func (s *survey) block(format string, args ...any) {
	if text := fmt.Sprintf(format, args...); !slices.Contains(s.plan.Blockers, text) {
		s.plan.Blockers = append(s.plan.Blockers, text)
	}
}

func (s *survey) note(format string, args ...any) {
	s.plan.Notes = append(s.plan.Notes, fmt.Sprintf(format, args...))
}

// Offer implements driver.Preflighter.
func (d *Driver) Offer(ctx context.Context, part driver.Partition) (driver.Offer, error) {
	p, err := d.find(ctx, part.Directory)
	if err != nil {
		return driver.Offer{}, err
	}
	c, err := d.currentConfig(ctx, p)
	if err != nil {
		return driver.Offer{Plan: driver.Plan{Blockers: []string{err.Error()}}}, ctx.Err()
	}
	s, err := d.checkReproducible(ctx, p, c)
	if err != nil {
		return driver.Offer{}, err
	}
	s.spec.Directory, s.spec.Project, s.spec.Host, s.spec.Program = p.dir, c.Name, d.host, d.engine.Program()
	s.spec.NoSudo = hostcmd.Root("true").Program() != "sudo"
	if s.volumes, err = d.declaredVolumes(ctx, c); err != nil {
		return driver.Offer{}, err
	}
	s.checkMounts(d.convertCommand(p.dir))
	s.checkFiles()
	s.checkDependencies(time.Now())
	s.listNeeds()
	if err := errors.Join(s.checkWriters(), d.listNetworks(ctx, s), d.listEngineNeeds(ctx, s)); err != nil {
		return driver.Offer{}, err
	}
	s.describe()
	text, err := json.Marshal(s.spec)
	return driver.Offer{Plan: s.plan, Spec: text}, err
}

// OfferDown implements contract.Hooks.
func (d *Driver) OfferDown(ctx context.Context, p driver.Partition) (driver.Offer, error) {
	return d.Offer(ctx, p)
}

func (d *Driver) inspectImages(ctx context.Context, s *survey) (map[string]engine.Image, error) {
	var refs []string
	for _, name := range s.services {
		refs = append(refs, s.config.neededImages(name)...)
	}
	for _, c := range s.containers {
		refs = append(refs, c.Image)
	}
	images := map[string]engine.Image{}
	for _, ref := range slices.Compact(slices.Sorted(slices.Values(refs))) {
		if found, err := d.engine.Image(ctx, ref); err == nil {
			images[ref] = found
		} else if !errors.Is(err, engine.ErrNotFound) {
			return nil, fmt.Errorf("inspect image %s: %w", ref, err)
		}
	}
	return images, nil
}

// checkContainers blocks a move whose start would not reproduce what runs now.
func (s *survey) checkContainers() {
	if s.Conversion != nil {
		s.block("the conversion of its volumes has not finished")
	}
	if err := s.checkName(s.config.Name); err != nil && !s.runs() {
		s.block("%v, so the files in %s may be outdated: release the topic and adopt that directory, or take that "+
			"project down", err, s.dir)
	}
	for _, c := range s.oneOffs {
		if c.State.Running {
			s.block(`container %s was started by "compose run": wait for it, or stop it`, c.summary.Name())
		}
	}
	for _, c := range s.containers {
		declared, exists := s.config.Services[c.service()]
		switch difference := s.difference(c, declared); {
		case !c.State.Running:
			if lack := s.differentFile(c, declared); lack != "" && slices.Contains(s.services, c.service()) {
				s.block("service %s %s: put it into .env", c.service(), lack)
			}
		case !exists:
			s.block(`service %s runs, but the project's files lack it: remove it with `+
				`"docker compose up -d --remove-orphans"`, c.service())
		case difference != "":
			s.block("service %s %s: %s", c.service(), difference, applyAdvice(c.service()))
		}
		if names := s.proxyVariables(c, declared); exists && c.State.Running && len(names) > 0 {
			s.block(`service %s has %s from "proxies" in its user's .docker/config.json, which is not part of the `+
				`project: declare each of these variables under the service's "environment", with its present value`,
				c.service(), strings.Join(names, ", "))
		}
	}
}

// checkDependencies blocks a move or a conversion if a service requires a healthy dependency that is now unhealthy or
// restarting. The next start would wait for the dependency to become healthy, and then fail.
func (s *survey) checkDependencies(now time.Time) {
	observed := s.observed(now)
	for _, name := range s.services {
		for _, other := range slices.Sorted(maps.Keys(s.config.Services[name].DependsOn)) {
			dep := s.config.Services[name].DependsOn[other]
			if dep.required() && dep.Condition == whenHealthy && observed[other].Condition == unstable {
				s.block("service %s is not healthy, so %s would not start again: fix it first", other, name)
			}
		}
	}
}

// checkWriters blocks a move whose freeze would fail, or leave a writer on the old copy.
func (s *survey) checkWriters() error {
	for _, other := range s.foreign {
		for _, m := range other.Mounts {
			if other.Active() && m.Source != "" && inside(resolve(m.Source), s.dir) {
				s.block("container %s is not part of the project, but uses %s: stop the container, or add it "+
					"to the project", other.Name(), m.Source)
			}
		}
	}
	uses, err := openfiles.Writers(s.dir, nil)
	for _, u := range uses {
		if process := openfiles.Find(u.PID); process.Runs() && !process.InContainer() {
			s.block("%s, and is not part of the project: stop it", u)
			break
		}
	}
	return err
}

// listNeeds fills in the networks, names and ports that the destination must provide.
func (s *survey) listNeeds() {
	for _, name := range s.services {
		declared := s.config.Services[name]
		for key := range declared.Networks {
			if network := s.config.Networks[key]; network.External {
				s.spec.Networks = append(s.spec.Networks, network.Name)
			}
		}
		if other, ok := strings.CutPrefix(declared.NetworkMode, "container:"); ok {
			s.block("service %s uses the network of container %s, which would not move: use \"service:NAME\"",
				name, other)
		}
		for _, use := range append([]string{declared.Pid, declared.Ipc}, declared.VolumesFrom...) {
			if other, ok := strings.CutPrefix(use, "container:"); ok {
				s.block("service %s depends on container %s, which would not move: make that container a "+
					"service of the project", name, other)
			}
		}
		if declared.ContainerName != "" {
			s.spec.Names = append(s.spec.Names, declared.ContainerName)
		}
		for _, published := range declared.Ports {
			if number, err := strconv.ParseUint(published.Published, 10, 16); err == nil && number != 0 {
				address := netip.AddrPortFrom(parseAddress(published.HostIP), uint16(number))
				s.spec.Ports = append(s.spec.Ports, port{address, published.Protocol})
			}
		}
	}
	onHost := project{containers: slices.DeleteFunc(slices.Clone(s.containers), func(c container) bool {
		return c.HostConfig.NetworkMode != "host"
	})}
	for _, address := range onHost.listeners() {
		s.spec.Ports = append(s.spec.Ports, port{address, "tcp"})
	}
	s.spec.Networks = slices.Compact(slices.Sorted(slices.Values(s.spec.Networks)))
	s.spec.Paths = slices.Compact(slices.Sorted(slices.Values(s.spec.Paths)))
}

// describe adds the notes of a dry run.
func (s *survey) describe() {
	s.note(`its containers are created again, as after "docker compose down": what they have written outside their ` +
		"mounts is lost")
	var grace time.Duration
	for _, c := range s.containers {
		if c.State.Running {
			grace = max(grace, c.grace())
		} else if s.runs() && !c.finished() && slices.Contains(s.services, c.service()) {
			s.note("%sservice %s is stopped, and the move starts it again", listen.WarningPrefix, c.service())
		}
	}
	if grace > 0 {
		s.note("a service that ignores its stop signal adds up to %s to the pause, and is then killed", grace)
	}
	var public, local []string
	for _, p := range s.spec.Ports {
		if p.Address.Addr().IsLoopback() {
			local = append(local, p.Address.String())
		} else {
			public = append(public, fmt.Sprintf("%d/%s", p.Address.Port(), p.Protocol))
		}
	}
	if len(public) > 0 {
		s.note("the new host's firewall must open port %s to the clients", strings.Join(slices.Compact(public), ", "))
	}
	if len(local) > 0 {
		s.note("%sprograms on its own host, such as a proxy, lose %s with the move: run them on the new host",
			listen.WarningPrefix, strings.Join(local, ", "))
	}
	if len(s.spec.Paths) > 0 {
		s.note("it will use the new host's own %s", cmdline.New(s.spec.Paths...))
	}
}
