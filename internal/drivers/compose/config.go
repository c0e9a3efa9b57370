package compose

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/drivers/compose/engine"
	"github.com/naradctl/naradctl-plane/internal/host/subprocess"
)

// config is a project as "compose config" resolves it.
type config struct {
	Name              string
	Services          map[string]service
	Volumes, Networks map[string]resource
	Secrets, Configs  map[string]resource

	configSource
	// text is Compose's output, and unset has the variables that it has warned about.
	text  []byte
	unset []string
}

// configSource makes further Compose commands read the same files in the same way.
type configSource struct {
	dir          string
	in           invocation
	options, env []string
}

type service struct {
	Image               string
	Build               any
	ContainerName       string `json:"container_name"`
	Profiles            []string
	Command, Entrypoint []string
	User                string
	Labels              map[string]string
	Environment         map[string]*string
	DependsOn           map[string]dependency `json:"depends_on"`
	Volumes             []serviceMount
	Tmpfs               []string
	Ports               []servicePort
	Networks            map[string]serviceNetwork
	NetworkMode         string `json:"network_mode"`
	// Devices are strings in older versions of Compose, and objects in newer ones.
	Devices           []any
	Secrets, Configs  []fileUse
	PreStart          []struct{ Image string } `json:"pre_start"`
	PreStop           []any                    `json:"pre_stop"`
	VolumesFrom       []string                 `json:"volumes_from"`
	UseAPISocket      bool                     `json:"use_api_socket"`
	Models            any
	Runtime, Pid, Ipc string
	Logging           struct{ Driver string }
}

type serviceNetwork struct {
	IPv4    string `json:"ipv4_address"`
	IPv6    string `json:"ipv6_address"`
	Aliases []string
}

type fileUse struct{ Source, Target string }

type dependency struct {
	Condition string
	// Required is nil in older versions of Compose, and then true.
	Required *bool
}

// The conditions of a dependency that ask for more than a start.
const (
	whenHealthy   = "service_healthy"
	whenCompleted = "service_completed_successfully"
)

func (d dependency) required() bool { return d.Required == nil || *d.Required }

type serviceMount struct {
	// Type is "bind", "volume" or another kind that stores nothing. The Source of an anonymous volume is empty.
	Type, Source, Target string
	ReadOnly             bool `json:"read_only"`
	Volume               struct {
		Subpath string
		NoCopy  bool
	}
}

type servicePort struct {
	HostIP string `json:"host_ip"`
	// Published is empty or a range if the engine chooses the port.
	Published, Protocol string
	Target              int
}

// resource is a volume, a network, a secret or a config.
type resource struct {
	Name, File, Driver string
	External           bool
	DriverOpts         map[string]string `json:"driver_opts"`

	// A secret or a config without a file has its Content, or takes it from the variable Environment.
	Content, Environment string

	Internal, Attachable bool
	EnableIPv6           bool `json:"enable_ipv6"`
	IPAM                 struct {
		Driver string
		Config []struct {
			Subnet  string
			IPRange string `json:"ip_range"`
			Gateway string
		}
	}
}

func parseConfig(text []byte) (*config, error) {
	c := config{text: text}
	// The output is a Compose file itself, so dollar signs are doubled.
	if err := json.Unmarshal(bytes.ReplaceAll(text, []byte("$$"), []byte("$")), &c); err != nil {
		return nil, fmt.Errorf("read the output of compose config: %w", err)
	}
	for _, s := range c.Services {
		for i, p := range s.Ports {
			s.Ports[i].Protocol = engine.Protocol(p.Protocol)
		}
	}
	return &c, nil
}

// image returns the reference of a service's image. Compose names one that it builds after the service.
func (c *config) image(name string) string {
	if ref := c.Services[name].Image; ref != "" {
		return ref
	}
	return c.Name + "-" + name
}

// neededImages returns the references of all images required to start a service: the service's image, the images of
// pre_start hooks, and mounted images.
func (c *config) neededImages(name string) []string {
	refs := []string{c.image(name)}
	for _, hook := range c.Services[name].PreStart {
		refs = append(refs, cmp.Or(hook.Image, c.image(name)))
	}
	for _, m := range c.Services[name].Volumes {
		if m.Type == "image" {
			refs = append(refs, m.Source)
		}
	}
	return refs
}

// builds reports whether the project builds an image itself.
func (c *config) builds(ref string) bool {
	for name, s := range c.Services {
		if s.Build != nil && c.image(name) == ref {
			return true
		}
	}
	return false
}

// selection returns the sorted names of the services to start, with their dependencies. If recorded is empty, the
// result is the services that "compose up" would start.
func (c *config) selection(recorded map[string]serviceState) []string {
	selected := map[string]bool{}
	var add func(name string)
	add = func(name string) {
		s, exists := c.Services[name]
		if !exists || selected[name] {
			return
		}
		selected[name] = true
		for other, dep := range s.DependsOn {
			if dep.required() {
				add(other)
			}
		}
	}
	for name, s := range c.Services {
		was, known := recorded[name]
		if len(s.Profiles) == 0 && (known || len(recorded) == 0) || known && was.Condition != stopped {
			add(name)
		}
	}
	return slices.Sorted(maps.Keys(selected))
}

const snapDocker = "/snap/bin/docker"

// findProgram returns the command line of Compose. Version 1 cannot print JSON.
func (d *Driver) findProgram(ctx context.Context) ([]string, error) {
	if found := d.program.Load(); found != nil {
		return *found, nil
	}
	for _, program := range [][]string{
		{"docker", "compose"}, {"docker-compose"},
		{"/usr/local/lib/docker/cli-plugins/docker-compose"}, {"/usr/libexec/docker/cli-plugins/docker-compose"},
	} {
		version, _, err := d.execute(ctx, configSource{dir: "/"}, nil, append(program, "version", "--short"))
		if err == nil && !bytes.HasPrefix(version, []byte("1.")) {
			d.program.Store(&program)
			return program, nil
		}
	}
	if _, err := os.Lstat(snapDocker); err == nil {
		return nil, errors.Join(errors.New("this Docker is a snap, whose programs cannot run in the agent's "+
			"sandbox: install Docker and Compose from the packages of Docker or of the distribution"), ctx.Err())
	}
	return nil, errors.Join(errors.New(`neither "docker compose" nor "docker-compose" is Compose 2 or later: `+
		"install it for all users"), ctx.Err())
}

// execute runs a program for a project. The caller's environment is left out, because its variables would be
// substituted in the project's files.
func (d *Driver) execute(
	ctx context.Context, from configSource, input []byte, args []string,
) (output []byte, unset []string, _ error) {
	cmd := subprocess.Command(ctx, args[0], args[1:]...)
	cmd.Dir, cmd.WaitDelay = from.dir, time.Second
	cmd.Env = append([]string{
		"PATH=" + os.Getenv("PATH"), "HOME=" + from.in.home(), "PWD=" + from.dir,
		"DOCKER_HOST=unix://" + d.engine.Socket(),
		// The client would otherwise run the plugins in another user's home directory.
		"DOCKER_CONFIG=" + filepath.Join(invocation{}.home(), ".docker"),
	}, from.env...)
	var stdout, stderr bytes.Buffer
	cmd.Stdin, cmd.Stdout, cmd.Stderr = bytes.NewReader(input), &stdout, &stderr
	if err := subprocess.Run(cmd); err != nil {
		if ctx.Err() != nil {
			return nil, nil, ctx.Err()
		}
		return nil, nil, fmt.Errorf("%w: %s", err, cluster.Excerpt(lastLines(withoutValues(stderr.String()), 3)))
	}
	return stdout.Bytes(), unsetVariables(stderr.String()), nil
}

func lastLines(text string, n int) string {
	lines := strings.Split(strings.TrimSpace(text), "\n")
	return strings.Join(lines[max(0, len(lines)-n):], "\n")
}

// compose runs a Compose command on the files that c was read from.
func (d *Driver) compose(ctx context.Context, c *config, args ...string) ([]byte, error) {
	program, err := d.findProgram(ctx)
	if err != nil {
		return nil, err
	}
	out, _, err := d.execute(ctx, c.configSource, nil, slices.Concat(program, c.options, args))
	if err != nil {
		return nil, fmt.Errorf("compose %s: %w", args[0], err)
	}
	return out, nil
}

// render runs "compose config" and parses the result. input is the content of the Compose file named "-", if any.
func (d *Driver) render(ctx context.Context, from configSource, input []byte) (*config, error) {
	program, err := d.findProgram(ctx)
	if err != nil {
		return nil, err
	}
	args := slices.Concat(program, from.options, []string{"config", "--format", "json"})
	text, unset, err := d.execute(ctx, from, input, args)
	if err != nil {
		return nil, fmt.Errorf("compose config: %w", err)
	}
	c, err := parseConfig(text)
	if err == nil {
		c.configSource, c.unset = from, unset
	}
	return c, err
}

// files returns the project's Compose files. The generated override counts even if the latest "compose up" skipped it.
func (in invocation) files(dir string) (paths []string) {
	workDir := absolute(dir, in.WorkDir)
	override := findOverride(workDir)
	for _, path := range in.Files {
		// A container's labels outlast the renaming or removal of a file with a default name.
		path = absolute(dir, path)
		if _, err := os.Stat(path); err != nil && filepath.Dir(path) == workDir {
			if slices.Contains(composeNames, filepath.Base(path)) {
				path = cmp.Or(findComposeFile(workDir), path)
			} else if slices.Contains(overrideNames, filepath.Base(path)) {
				path = override
			}
		}
		if path != "" {
			paths = append(paths, path)
		}
	}
	if len(paths) > 0 && isGenerated(override) && !slices.Contains(paths, override) {
		paths = append(paths, override)
	}
	return paths
}

func (in invocation) options(dir string) []string {
	options := in.environmentOptions(dir)
	for _, path := range in.files(dir) {
		options = append(options, "--file", path)
	}
	return options
}

// environmentOptions returns the options that determine the project's variables.
func (in invocation) environmentOptions(dir string) []string {
	options := []string{"--project-directory", absolute(dir, in.WorkDir)}
	if in.Project != "" {
		options = append(options, "--project-name", in.Project)
	}
	for _, path := range in.EnvFiles {
		options = append(options, "--env-file", absolute(dir, path))
	}
	return options
}

// readConfig has Compose resolve the project in dir.
func (d *Driver) readConfig(ctx context.Context, dir string, in invocation) (*config, error) {
	if len(in.Files) == 0 && findComposeFile(absolute(dir, in.WorkDir)) == "" {
		return nil, fmt.Errorf("%s has no Compose file", dir) // Compose would search its parents
	}
	c, err := d.render(ctx, configSource{dir: dir, in: in, options: append(in.options(dir), "--profile", "*")}, nil)
	if err != nil { // a profile that is not in use may be incomplete
		return d.render(ctx, configSource{dir: dir, in: in, options: in.options(dir)}, nil)
	}
	return c, nil
}

// currentConfig resolves a project as its user did, and sets p.Home.
func (d *Driver) currentConfig(ctx context.Context, p *project) (*config, error) {
	key := p.cacheKey()
	c, err := d.readAsUser(ctx, p)
	if err == nil {
		p.Home = c.in.Home
		d.configs.Store(p.dir, cachedConfig{c, key, p.otherHomes(c), time.Now()})
	}
	return c, err
}

// configLife bounds how long a change to an included file goes unnoticed by recentConfig.
const configLife = time.Minute

type cachedConfig struct {
	*config
	key        string
	otherHomes []string
	read       time.Time
}

// cacheKey identifies the inputs of a cached configuration: the Compose options, and the sizes and modification times
// of the Compose and environment files.
func (p *project) cacheKey() string {
	key := fmt.Sprint(p.options(p.dir))
	for _, path := range slices.Concat(p.files(p.dir), p.EnvFiles, []string{filepath.Join(p.WorkDir, ".env")}) {
		if info, err := os.Stat(absolute(p.dir, path)); err == nil {
			key += fmt.Sprint(info.ModTime(), info.Size())
		}
	}
	return key
}

// recentConfig is like currentConfig, but reuses a result for up to configLife. Running Compose is too slow for probes,
// and for steps that clients wait for.
func (d *Driver) recentConfig(ctx context.Context, p *project) (*config, error) {
	stored, _ := d.configs.Load(p.dir)
	c, ok := stored.(cachedConfig)
	if !ok || time.Since(c.read) >= configLife || c.key != p.cacheKey() ||
		!slices.Equal(c.otherHomes, p.otherHomes(c.config)) { // another user may have created the containers again
		return d.currentConfig(ctx, p)
	}
	p.Home = c.in.Home
	return c.config, nil
}
