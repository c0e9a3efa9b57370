package compose

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/drivers/compose/engine"
	"github.com/naradctl/naradctl-plane/internal/host/hostcmd"
	"github.com/naradctl/naradctl-plane/internal/listen"
)

// volumesReason begins both the blocker for a project with volumes and its remedy, which lets the CLI print only one.
const volumesReason = "its volumes are outside its directory"

// checkMounts blocks a move that would leave data behind, and lists the host paths that the project only uses. It looks
// at the containers as well as the files, because either may have a mount that the other lacks.
//
// Invariant I2.
func (s *survey) checkMounts(convert cmdline.Command) {
	convertible := len(linkedVolumes(s.workDir()))+len(s.volumes) > 0
	volume := func(service string, r resource) {
		if r.External {
			s.block("service %s uses the volume %s, which is external and would not move: if no other project needs "+
				"it, %q brings it inside", service, r.Name, withExternal(convert, s.config.externalVolumes(s.services)))
		} else if problem := r.unconvertible(); problem != "" {
			s.block("service %s uses the volume %s, which %s", service, r.Name, problem)
		} else if !r.isTmpfs() {
			convertible = true
		}
	}
	for _, name := range s.services {
		declared := s.config.Services[name]
		for _, m := range declared.Volumes {
			switch m.Type {
			case "bind":
				s.checkBind(name, m.Source, !m.ReadOnly)
			case "volume":
				volume(name, s.config.Volumes[m.Source])
			}
		}
		for target := range s.images[s.config.image(name)].Config.Volumes {
			convertible = convertible || !declared.covers(target)
		}
		for _, device := range declared.devices() {
			s.checkBind(name, device, false)
		}
	}
	for _, c := range s.containers {
		for _, m := range c.Mounts {
			switch {
			case !slices.Contains(s.services, c.service()):
			case m.Type == "bind":
				s.checkBind(c.service(), m.Source, m.RW)
			case m.Type == "volume":
				volume(c.service(), s.config.volumeNamed(m.Name))
			}
		}
	}
	for _, name := range slices.Sorted(maps.Keys(s.config.Services)) {
		for _, m := range s.config.Services[name].Volumes {
			outside := m.Type == "bind" && !inside(resolve(m.Source), s.dir) && !isSystemPath(resolve(m.Source))
			unconvertible := m.Type == "volume" && s.config.Volumes[m.Source].unconvertible() != ""
			if !slices.Contains(s.services, name) && !m.ReadOnly && (outside || unconvertible) {
				s.note("%sservice %s is not in use now, and its data in %s does not move", listen.WarningPrefix, name,
					m.Source)
			}
		}
	}
	if convertible {
		s.block("%s: %q brings them inside, with one restart", volumesReason,
			withExternal(convert, s.config.externalVolumes(s.services)))
	}
}

// declaredVolumes returns the engine's names of the existing, convertible volumes that the files give to any service,
// whether or not it has a container.
func (d *Driver) declaredVolumes(ctx context.Context, c *config) (names []string, _ error) {
	for _, s := range c.Services {
		for _, m := range s.Volumes {
			r := c.Volumes[m.Source]
			if m.Type != "volume" || r.Name == "" || r.isTmpfs() || r.unconvertible() != "" {
				continue
			}
			if _, err := d.engine.Volume(ctx, r.Name); err == nil {
				names = append(names, r.Name)
			} else if !errors.Is(err, engine.ErrNotFound) {
				return nil, err
			}
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(names))), nil
}

func (p *project) workDir() string { return absolute(p.dir, p.WorkDir) }

// volumeNamed returns the Compose declaration of the named engine volume, or the zero value for an anonymous volume.
func (c *config) volumeNamed(name string) resource {
	return c.Volumes[c.volumeKey(name)]
}

// volumeKey returns the name under which the files declare the engine's volume, or "".
func (c *config) volumeKey(name string) string {
	for _, key := range slices.Sorted(maps.Keys(c.Volumes)) {
		if c.Volumes[key].Name == name {
			return key
		}
	}
	return ""
}

func (r resource) isTmpfs() bool { return r.DriverOpts["type"] == "tmpfs" }

// The reasons why a volume cannot be converted.
const (
	copyInstead = " and would not move: copy its data into the project's directory, and mount that instead"
	isExternal  = "is external" + copyInstead
	hasOptions  = "has a driver or options" + copyInstead
)

// unconvertible returns why a volume cannot be converted, with the remedy, or "".
func (r resource) unconvertible() string {
	switch {
	case r.External:
		return isExternal
	case !r.isTmpfs() && (len(r.DriverOpts) > 0 || cmp.Or(r.Driver, "local") != "local"):
		return hasOptions
	}
	return ""
}

// sameTarget reports whether a container's mount is at the declared path. Compose 2.26 keeps a trailing slash, which
// the engine drops.
func (m serviceMount) sameTarget(actual engine.Mount) bool {
	return filepath.Clean(m.Target) == filepath.Clean(actual.Destination)
}

// covers reports whether the service mounts something at a path.
func (s service) covers(target string) bool {
	return s.mountAt(target).Type != "" || slices.ContainsFunc(s.Tmpfs, func(entry string) bool {
		path, _, _ := strings.Cut(entry, ":")
		return filepath.Clean(path) == filepath.Clean(target)
	})
}

// devices returns the paths of the host's devices that the service uses.
func (s service) devices() (paths []string) {
	for _, device := range s.Devices {
		text, _ := device.(string)
		if object, ok := device.(map[string]any); ok {
			text, _ = object["source"].(string)
		}
		if path, _, _ := strings.Cut(text, ":"); filepath.IsAbs(path) {
			paths = append(paths, path)
		}
	}
	return paths
}

// isSystemPath reports whether a path is in a file system that holds no lasting data.
func isSystemPath(path string) bool {
	return !inside(path, "/run/media") && slices.ContainsFunc([]string{"/dev", "/proc", "/run", "/sys"},
		func(dir string) bool { return inside(path, dir) })
}

// checkBind examines a path of the host that a service mounts.
func (s *survey) checkBind(service, source string, writable bool) {
	real := resolve(source)
	info, err := statOnHost(real)
	holdsData := err != nil || info.IsDir() || info.Mode().IsRegular()
	switch {
	case inside(real, s.dir):
		if !inside(source, s.dir) {
			s.spec.Paths = append(s.spec.Paths, outermostLink(source))
		}
	case slices.Contains(slices.Collect(maps.Values(linkedVolumes(s.workDir()))), real): // see Convert
	case writable && holdsData && !isSystemPath(real):
		s.block("service %s can write to %s, which is outside the project and would not move: move that data into "+
			"%s, or mount it read-only if the new host has its own copy", service, real, s.dir)
	case inside(source, s.dir): // through a link, which moves
		s.spec.Paths = append(s.spec.Paths, real)
	default:
		s.spec.Paths = append(s.spec.Paths, source)
	}
}

// outermostLink returns the shortest prefix of a path that is a symbolic link, or else the path.
func outermostLink(path string) string {
	found := path
	for prefix := path; prefix != filepath.Dir(prefix); prefix = filepath.Dir(prefix) {
		if info, err := os.Lstat(prefix); err == nil && info.Mode()&fs.ModeSymlink != 0 {
			found = prefix
		}
	}
	return found
}

// checkFiles blocks a move of a project whose definition is partly outside its directory. A file with the same path on
// the destination could define anything.
func (s *survey) checkFiles() {
	for _, path := range s.sources() {
		if real := resolve(path); !inside(real, s.dir) {
			s.block("%s defines the project, but is outside its directory and would not move: move the file into %s",
				real, s.dir)
		}
	}
	for _, name := range s.services {
		for _, use := range s.config.Services[name].Secrets {
			if file := s.config.Secrets[use.Source].File; file != "" {
				s.checkBind(name, file, false)
			}
		}
		for _, use := range s.config.Services[name].Configs {
			if file := s.config.Configs[use.Source].File; file != "" {
				s.checkBind(name, file, false)
			}
		}
	}
}

// statOnHost is like os.Lstat, but also finds the devices and home directories that the agent's sandbox hides. Such
// paths are resolved through the root of process 1, which has no sandbox.
func statOnHost(path string) (fs.FileInfo, error) {
	info, err := os.Lstat(path)
	if errors.Is(err, fs.ErrNotExist) && (inside(path, "/dev") || hostcmd.InHome(path)) {
		return os.Stat("/proc/1/root" + path)
	}
	return info, err
}
