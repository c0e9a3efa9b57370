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

	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/drivers/compose/engine"
)

const labelVolume = "com.docker.compose.volume"

// externalVolumes returns the sorted names of the external volumes that services use.
func (c *config) externalVolumes(services []string) (names []string) {
	for _, name := range services {
		for _, m := range c.Services[name].Volumes {
			if r := c.Volumes[m.Source]; m.Type == "volume" && r.External {
				names = append(names, r.Name)
			}
		}
	}
	return slices.Compact(slices.Sorted(slices.Values(names)))
}

func withExternal(convert cmdline.Command, volumes []string) cmdline.Command {
	for _, name := range volumes {
		convert = convert.With("--external", name)
	}
	return convert
}

// owning returns a copy of c, for a conversion to change, in which the named external volumes are the project's own.
func (c *config) owning(external []string) (*config, error) {
	own := *c
	own.Services, own.Volumes = maps.Clone(c.Services), map[string]resource{}
	maps.Copy(own.Volumes, c.Volumes)
	for _, name := range external {
		key := cmp.Or(c.volumeKey(name), name)
		r, declared := c.Volumes[key]
		if !declared && !mayBeReplaced(absolute(c.dir, c.in.WorkDir), name) {
			return nil, refuse("no service of the project uses a volume named %s", name)
		}
		if r.External = false; declared {
			own.Volumes[key] = r
		}
	}
	return &own, nil
}

// mayBeReplaced reports whether a bind mount may have replaced a volume in the Compose files. A conversion either
// generates such a mount, or asks the user to add the mount.
func mayBeReplaced(workDir, volume string) bool {
	for base, target := range linkedVolumes(workDir) {
		if base == volume || filepath.Base(filepath.Dir(target)) == volume {
			return true
		}
	}
	return isGenerated(findOverride(workDir))
}

// firstUse is the mount from which an engine would fill a new volume. The zero value leaves the volume empty.
type firstUse struct{ image, target string }

// unusedVolumes returns the volumes that only services without a container use. Such a volume may be missing or still
// unfilled, and would otherwise need another conversion. Anonymous volumes are given names, and added to c.
func (d *Driver) unusedVolumes(ctx context.Context, p *project, c *config) (map[string]firstUse, error) {
	unused := map[string]firstUse{}
	for _, name := range slices.Sorted(maps.Keys(c.Services)) {
		if slices.ContainsFunc(p.containers, func(one container) bool { return one.service() == name }) {
			continue
		}
		image, err := d.engine.Image(ctx, c.image(name))
		if err != nil && !errors.Is(err, engine.ErrNotFound) {
			return nil, fmt.Errorf("inspect image %s: %w", c.image(name), err)
		}
		s := c.Services[name]
		s.Volumes = slices.Clone(s.Volumes)
		for _, target := range slices.Sorted(maps.Keys(image.Config.Volumes)) {
			if !s.covers(target) && len(s.VolumesFrom) == 0 {
				s.Volumes = append(s.Volumes, serviceMount{Type: "volume", Target: target})
			}
		}
		for i, m := range s.Volumes {
			if m.Type == "volume" && m.Source == "" {
				m.Source = anonymousName(name, m.Target)
				s.Volumes[i], c.Volumes[m.Source] = m, resource{Name: c.Name + "_" + m.Source}
			}
			r := c.Volumes[m.Source]
			if m.Type == "volume" && !r.isTmpfs() && r.unconvertible() == "" && !p.mounts(r.Name) {
				var use firstUse
				if image.ID != "" && !m.Volume.NoCopy && m.Volume.Subpath == "" {
					use = firstUse{image.ID, m.Target}
				}
				unused[r.Name] = cmp.Or(unused[r.Name], use)
			}
		}
		c.Services[name] = s
	}
	return unused, nil
}

func (p *project) mounts(volume string) bool {
	return slices.ContainsFunc(p.containers, func(c container) bool {
		return slices.ContainsFunc(c.Mounts, func(m engine.Mount) bool { return m.Name == volume })
	})
}

// anonymousName names the directory of an anonymous volume.
func anonymousName(service, target string) string {
	return strings.Trim(unsafeInName.ReplaceAllString(service+target, "-"), "-.")
}

// createVolumes creates and fills volumes as their first use would, with the files and the owner from the image. A
// bind mount gets neither.
func (d *Driver) createVolumes(ctx context.Context, c *config, unused map[string]firstUse) error {
	for name, use := range unused {
		labels := map[string]string{labelProject: c.Name, labelVolume: c.volumeKey(name)}
		if err := d.engine.CreateVolume(ctx, name, labels, use.image, use.target); err != nil {
			return fmt.Errorf("create volume %s: %w", name, err)
		}
	}
	return nil
}
