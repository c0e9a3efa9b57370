package compose

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/drivers/compose/engine"
)

// A container differs from the project's files if they were edited, or if a shell's variables were substituted in them.
// Compose's own hash of a service cannot show that, because it also differs between versions of Compose. So whatever
// the engine reports must be explained by the files or by the image, and whatever the files declare must be reported.

// newSurvey collects what the engine reports about a project.
func (d *Driver) newSurvey(ctx context.Context, p *project, c *config) (s *survey, err error) {
	s = &survey{project: p, config: c, services: c.selection(p.wanted(time.Now()))}
	s.podman = d.engine.Program() == "podman"
	if s.images, err = d.inspectImages(ctx, s); err != nil {
		return nil, err
	}
	return s, d.readInjected(ctx, s)
}

// checkReproducible returns a survey whose blockers explain why a start would not reproduce what runs now.
func (d *Driver) checkReproducible(ctx context.Context, p *project, c *config) (*survey, error) {
	s, err := d.newSurvey(ctx, p, c)
	if err != nil {
		return nil, err
	}
	s.checkContainers()
	s.checkImages()
	if !p.runs() {
		if err := d.checkVariables(ctx, p, c); err != nil {
			s.block("%v", err)
		}
	}
	return s, d.checkUnset(ctx, s)
}

// CheckRestart implements contract.Containers.
func (d *Driver) CheckRestart(ctx context.Context, dir string) error {
	p, err := d.find(ctx, dir)
	if err != nil {
		return err
	}
	if !p.runs() {
		d.absences.forget(dir) // an operator asks for the start
		return nil
	}
	c, err := d.currentConfig(ctx, p)
	if err != nil {
		return err
	}
	s, err := d.checkReproducible(ctx, p, c)
	if err == nil && len(s.plan.Blockers) > 0 {
		err = errors.New(strings.Join(s.plan.Blockers, "; "))
	}
	return err
}

// applyAdvice ends the blocker for a container that differs from the project's files. A plain "up" ignores some
// differences, such as the content of a secret.
func applyAdvice(service string) string {
	return fmt.Sprintf("the agent starts the project from its files, so declare the difference there, put any "+
		"variables of your shell into .env, and apply the files with %q",
		cmdline.New("docker", "compose", "up", "-d", "--force-recreate", service))
}

// difference describes how a container differs from its service, or returns "". It reveals no value.
func (s *survey) difference(c container, declared service) string {
	ref := s.config.image(c.service())
	// Docker's containerd store forgets an image that has lost its tag.
	if current, exists := s.images[ref]; exists && !identify(s.images[c.Image]).matches(identify(current)) {
		return "runs another image than the current " + ref
	}
	text := cmp.Or(misplacedMount(c, declared), missingMount(c, declared), s.unexplainedMount(c, declared),
		s.differentNetwork(c, declared), s.differentFile(c, declared))
	if text != "" {
		return text
	}
	if setting := differentSetting(c, declared, s.images[ref]); setting != "" {
		return "runs with another " + setting
	}
	if names := s.unexplainedVariables(c, declared); len(names) > 0 {
		return "runs with another value of " + names[0]
	}
	return ""
}

func missingMount(c container, declared service) string {
	for _, want := range declared.Volumes {
		mounted := slices.ContainsFunc(c.Mounts, want.sameTarget)
		if (want.Type == "bind" || want.Type == "volume") && !mounted && !isSystemPath(want.Target) {
			return "lacks the mount at " + want.Target
		}
	}
	return ""
}

// inherits reports whether Compose gives the service mounts or variables that its declaration does not list.
func (s service) inherits() bool { return len(s.VolumesFrom) > 0 || s.UseAPISocket || s.Models != nil }

// unexplainedMount describes a mount of a container that its service would not get. A volume that only the container
// has is left to the conversion.
func (s *survey) unexplainedMount(c container, declared service) string {
	for _, m := range c.Mounts {
		own, source := declared.mountAt(m.Destination), s.config.bindAt(declared, m.Destination)
		name := s.config.Volumes[own.Source].Name
		switch {
		case m.Type == "bind" && source == "" && !declared.inherits():
			return fmt.Sprintf("has %s at %s, which the project's files lack", m.Source, m.Destination)
		case m.Type == "bind" && source != "" && resolve(source) != resolve(m.Source):
			return fmt.Sprintf("has %s at %s, but the project's files say %s", m.Source, m.Destination, source)
		case m.Type == "volume" && own.Type == "volume" && name != "" && name != m.Name:
			return fmt.Sprintf("has %s at %s, but the project's files say %s", m.Name, m.Destination, name)
		case m.Type != "bind" && m.Type != "volume": // a mounted image, for example, is always read-only
		case m.Type == own.Type && m.RW == own.ReadOnly:
			return "has another access mode at " + m.Destination
		}
	}
	return ""
}

// differentNetwork describes how a container's networks differ from its service's, or returns "". Podman reports only
// their names reliably.
func (s *survey) differentNetwork(c container, declared service) string {
	attached := maps.Clone(c.NetworkSettings.Networks)
	switch mode := declared.NetworkMode; {
	case mode == "":
	case s.podman, mode == "default", strings.Contains(mode, ":"): // the engine reports these under other names
		return ""
	case mode != c.HostConfig.NetworkMode:
		return "has another network mode than " + mode
	default:
		delete(attached, mode)
	}
	for _, key := range slices.Sorted(maps.Keys(declared.Networks)) {
		name, want := s.config.Networks[key].Name, declared.Networks[key]
		got, ok := attached[name]
		switch delete(attached, name); {
		case !ok:
			return "is not in the network " + name
		case s.podman:
		case want.IPv4 != got.IPAMConfig.IPv4Address,
			parseAddress(want.IPv6) != parseAddress(got.IPAMConfig.IPv6Address):
			return "has another address in the network " + name
		case slices.ContainsFunc(want.Aliases, func(a string) bool { return !slices.Contains(got.Aliases, a) }):
			return "has other aliases in the network " + name
		}
	}
	if names := slices.Sorted(maps.Keys(attached)); len(names) > 0 {
		return "is in the network " + names[0] + ", which the project's files do not give it"
	}
	return ""
}

// podmanVariables are set by Podman in every container.
var podmanVariables = []string{"PATH", "TERM", "HOME", "HOSTNAME", "container"}

// variablesOf parses an environment. An entry without a value sets nothing.
func variablesOf(entries []string) map[string]string {
	variables := map[string]string{}
	for _, entry := range entries {
		if key, value, ok := strings.Cut(entry, "="); ok {
			variables[key] = value
		}
	}
	return variables
}

// isProxyVariable reports whether Compose sets a variable from "proxies" in the Docker client's configuration. It sets
// each in upper and in lower case, unless the service declares it.
func (s service) isProxyVariable(name string) bool {
	_, listed := s.Environment[name]
	names := []string{"ALL_PROXY", "FTP_PROXY", "HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY"}
	return !listed && slices.Contains(names, strings.ToUpper(name))
}

// proxyVariables returns the differing variables that come from the Docker client's configuration. Creating the
// container again would not remove them.
func (s *survey) proxyVariables(c container, declared service) []string {
	isOther := func(name string) bool { return !declared.isProxyVariable(name) }
	return slices.DeleteFunc(s.differingVariables(c, declared), isOther)
}

// unexplainedVariables returns the differing variables that come from a shell, or from older versions of the files.
func (s *survey) unexplainedVariables(c container, declared service) []string {
	return slices.DeleteFunc(s.differingVariables(c, declared), declared.isProxyVariable)
}

// differingVariables returns the sorted names of the variables that would differ if container c were recreated. Older
// versions of Compose do not even list a variable that is passed on from the shell.
func (s *survey) differingVariables(c container, declared service) (names []string) {
	got, ofImage := variablesOf(c.Config.Env), variablesOf(s.images[s.config.image(c.service())].Config.Env)
	for key, want := range declared.Environment {
		if value, set := got[key]; want != nil && (!set || value != *want) {
			names = append(names, key)
		}
	}
	for key, value := range got {
		want, listed := declared.Environment[key]
		inherited, inImage := ofImage[key]
		implicit := s.podman && slices.Contains(podmanVariables, key) || declared.inherits()
		if want == nil && !(inImage && value == inherited) && (listed || !implicit) {
			names = append(names, key)
		}
	}
	slices.Sort(names)
	return names
}

// isToolLabel reports whether Compose or an engine sets a label.
func isToolLabel(key string) bool {
	return slices.ContainsFunc([]string{"com.docker.", "desktop.docker.io/", "io.podman.", "PODMAN_"},
		func(prefix string) bool { return strings.HasPrefix(key, prefix) })
}

// differentSetting names a setting of a container that its service would not reproduce, or returns "".
func differentSetting(c container, declared service, image engine.Image) string {
	labels := map[string]string{}
	maps.Copy(labels, image.Config.Labels)
	maps.Copy(labels, declared.Labels)
	got := c.summary.Labels
	for _, key := range slices.Concat(slices.Sorted(maps.Keys(declared.Labels)), slices.Sorted(maps.Keys(got))) {
		if _, listed := declared.Labels[key]; got[key] != labels[key] && (listed || !isToolLabel(key)) {
			return "value of the label " + key
		}
	}
	published := maps.Clone(c.HostConfig.PortBindings)
	for _, want := range declared.Ports {
		key := fmt.Sprintf("%d/%s", want.Target, want.Protocol)
		delete(published, key)
		if number, _ := strconv.Atoi(want.Published); number > 0 && c.HostConfig.NetworkMode != "host" &&
			!slices.ContainsFunc(c.HostConfig.PortBindings[key], func(b engine.Binding) bool {
				got, address := parseAddress(b.HostIP), parseAddress(want.HostIP)
				same := got == address || got.IsUnspecified() && address.IsUnspecified()
				return same && b.HostPort == want.Published
			}) {
			return "port than " + want.Published
		}
	}
	for _, key := range slices.Sorted(maps.Keys(published)) {
		for _, b := range published[key] {
			if b.HostPort != "" && declared.NetworkMode == "" {
				return "published port, " + b.HostPort
			}
		}
	}
	// Podman joins the words of an entrypoint.
	differs := func(want, got []string) bool { return strings.Join(want, " ") != strings.Join(got, " ") }
	switch {
	case len(declared.Command) > 0 && differs(declared.Command, c.Config.Cmd),
		len(declared.Entrypoint) > 0 && differs(declared.Entrypoint, c.Config.Entrypoint),
		declared.Command == nil && declared.Entrypoint == nil &&
			(differs(image.Config.Cmd, c.Config.Cmd) || differs(image.Config.Entrypoint, c.Config.Entrypoint)):
		return "command"
	case cmp.Or(declared.User, image.Config.User) != c.Config.User:
		return "user"
	}
	return ""
}

// placedFile is a secret or a config at its path in a container.
type placedFile struct {
	resource
	target string
}

func (c *config) placedFiles(s service) (files []placedFile) {
	place := func(uses []fileUse, resources map[string]resource, dir string) {
		for _, use := range uses {
			target := path.Clean(absolute(dir, cmp.Or(use.Target, use.Source)))
			files = append(files, placedFile{resources[use.Source], target})
		}
	}
	place(s.Secrets, c.Secrets, "/run/secrets")
	place(s.Configs, c.Configs, "/")
	return files
}

// injectedFiles returns the secrets and configs that Compose copies into a container, instead of mounting them.
func (c *config) injectedFiles(s service) []placedFile {
	return slices.DeleteFunc(c.placedFiles(s), func(f placedFile) bool { return f.File != "" || f.External })
}

// bindAt returns the path of the host that a service mounts at target, or "".
func (c *config) bindAt(s service, target string) string {
	if m := s.mountAt(target); m.Type == "bind" {
		return m.Source
	}
	for _, f := range c.placedFiles(s) {
		if f.target == path.Clean(target) {
			return f.File
		}
	}
	return ""
}

// containerFile identifies a file by its container's ID and its path there.
type containerFile struct{ container, path string }

// readInjected reads the injected files of the running containers, and the variables that they come from.
func (d *Driver) readInjected(ctx context.Context, s *survey) (err error) {
	var names []string
	s.injected = map[containerFile]string{}
	for _, c := range s.containers {
		for _, f := range s.config.injectedFiles(s.config.Services[c.service()]) {
			if names = append(names, f.Environment); !c.runs() {
				continue
			}
			if content, err := d.engine.ReadFile(ctx, c.id(), f.target); err == nil {
				s.injected[containerFile{c.id(), f.target}] = content
			} else if !errors.Is(err, engine.ErrNotFound) {
				return fmt.Errorf("read %s in container %s: %w", f.target, c.summary.Name(), err)
			}
		}
	}
	s.variables, err = d.lookUp(ctx, s.config, names)
	return err
}

// differentFile describes an injected file whose content a new container would not have.
func (s *survey) differentFile(c container, declared service) string {
	for _, f := range s.config.injectedFiles(declared) {
		want, set := f.Content, true
		if f.Environment != "" {
			want, set = s.variables[f.Environment]
		}
		switch {
		case !set:
			return fmt.Sprintf("has %s from the variable %s, which is not set", f.target, f.Environment)
		case c.runs() && s.injected[containerFile{c.id(), f.target}] != want:
			return "has other content in " + f.target
		}
	}
	return ""
}
