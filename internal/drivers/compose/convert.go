package compose

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/destroy"
	"github.com/naradctl/naradctl-plane/internal/drivers/compose/engine"
	"github.com/naradctl/naradctl-plane/internal/host/hostcmd"
)

// volumesDir receives the data of converted volumes. It is in the project's working directory.
const volumesDir = "volumes"

// conversion is the plan for a project's volumes. The plan is recorded before the project stops, and every step is
// idempotent, so the next Convert or Start finishes an interrupted conversion.
type conversion struct {
	// Volumes maps the engine's name of each volume to the name of its directory in volumesDir.
	Volumes map[string]string `json:"volumes"`
	// Override is the file to write, relative to the partition. It is empty if the user's files have the bind mounts.
	Override string `json:"override,omitempty"`
	Text     string `json:"text,omitempty"`
}

// Refusal is an error of Convert that has left the project running as it was.
type Refusal struct{ Text string }

func (r *Refusal) Error() string { return r.Text }

func refuse(format string, args ...any) error { return &Refusal{fmt.Sprintf(format, args...)} }

// Convert turns the volumes of the project in dir into bind mounts below dir, and restarts the project. The steps are
// described on out, and with dryRun are not performed. external names the external volumes to include. Cancelling ctx
// has no effect once Convert begins to stop the project.
func (d *Driver) Convert(ctx context.Context, dir string, external []string, dryRun bool, out io.Writer) error {
	unlock, err := lock(ctx, dir)
	if err != nil {
		return err
	}
	defer unlock()
	p, err := d.find(ctx, dir)
	if err != nil {
		return err
	}
	if p.Conversion == nil {
		if p.Conversion, err = d.planConversion(ctx, p, external, dryRun); err != nil {
			return err
		}
	}
	if p.Conversion == nil {
		cmdline.Fprintf(out, "the project %s has no volume to convert\n", p.Project)
		return nil
	}
	if p.describeConversion(out); dryRun {
		return nil
	}
	if err := p.write(dir); err != nil {
		return err
	}
	ctx = context.WithoutCancel(ctx)
	failure := d.finishConversion(ctx, p, out)
	if failure != nil && p.Conversion != nil {
		return fmt.Errorf("%w; no data is lost, but the project stays down until you fix that and repeat the command",
			failure)
	}
	fmt.Fprintln(out, "starting the project")
	if p, err = d.find(ctx, dir); err == nil {
		err = d.start(ctx, p)
	}
	return errors.Join(failure, err)
}

func (p *project) describeConversion(out io.Writer) {
	for _, name := range slices.Sorted(maps.Keys(p.Conversion.Volumes)) {
		cmdline.Fprintf(out, "volume %.24s becomes %s\n", name, p.volumePath(name))
	}
	if p.Conversion.Override != "" {
		cmdline.Fprintf(out, "the bind mounts go into %s\n", absolute(p.dir, p.Conversion.Override))
	}
	fmt.Fprintln(out, "note: the old volumes will hold only a notice, so point their backups at these directories")
	for _, c := range p.containers {
		if slices.ContainsFunc(c.Mounts, func(m engine.Mount) bool {
			return m.Type == "bind" && inside(filepath.Join(p.workDir(), volumesDir), resolve(m.Source))
		}) {
			cmdline.Fprintf(out,
				"warning: container %s mounts the project's directory, so it will see all volumes in it\n",
				c.summary.Name())
		}
	}
}

// volumePath returns where the conversion puts a volume.
func (p *project) volumePath(volume string) string {
	return filepath.Join(p.workDir(), volumesDir, filepath.Base(p.Conversion.Volumes[volume]))
}

// planConversion plans and checks the conversion of a running project's volumes to bind mounts. The plan is nil if
// there is no volume to convert. Unless dryRun is set, volumes that no container has used yet are created.
func (d *Driver) planConversion(ctx context.Context, p *project, external []string, dryRun bool) (*conversion, error) {
	if !p.runs() {
		return nil, refuse("no Compose project runs in %s: start it first, because only its containers show all of "+
			"its volumes", p.dir)
	}
	original, err := d.currentConfig(ctx, p)
	if err != nil {
		return nil, err
	}
	c, err := original.owning(external)
	if err != nil {
		return nil, err
	}
	declared, err := d.declaredVolumes(ctx, c)
	if err != nil {
		return nil, err
	}
	unused, err := d.unusedVolumes(ctx, p, c)
	if err != nil {
		return nil, err
	}
	volumes, binds, err := nameVolumes(p, c, append(declared, slices.Sorted(maps.Keys(unused))...))
	if err != nil || len(volumes) == 0 {
		return nil, err
	}
	if err := d.checkConvertible(ctx, p, original, volumes); err != nil {
		return nil, err
	}
	if !dryRun {
		if err := d.createVolumes(ctx, c, unused); err != nil {
			return nil, err
		}
	}
	plan := &conversion{Volumes: volumes}
	if len(binds) == 0 {
		return plan, nil
	}
	path := p.overridePath()
	if path == "" || slices.ContainsFunc(findUnits(ctx, p.dir), func(u unit) bool { return u.selectsFiles }) {
		return nil, d.askForBinds(ctx, p, volumes, binds, dryRun)
	}
	existing, _ := os.ReadFile(path) // there is none before the first conversion
	text, err := addBinds(existing, binds)
	if err == nil {
		err = d.checkOverride(ctx, p, path, text)
	}
	plan.Override, plan.Text = relative(p.dir, path), overrideHeader+text
	return plan, err
}

// checkOverride has Compose validate text, the future override file at path. A later rejection would come when the
// conversion can no longer be undone.
func (d *Driver) checkOverride(ctx context.Context, p *project, path, text string) error {
	candidate, err := os.CreateTemp("", "naradctl-plane-override-*.yaml")
	if err != nil {
		return err
	}
	_, err = candidate.WriteString(text)
	if err = errors.Join(err, candidate.Close()); err == nil {
		in := p.invocation
		in.Files = append(p.files(p.dir), candidate.Name())
		if _, err = d.readConfig(ctx, p.dir, in); err != nil {
			err = refuse("Compose rejects the bind mounts for %s, so check how the volumes' targets are written: %v",
				path, err)
		}
	}
	return errors.Join(err, destroy.Remove(candidate.Name(), destroy.Scratch("a candidate for an override file")))
}

// checkConvertible refuses a conversion whose restart would change more than the volumes, or break another container.
func (d *Driver) checkConvertible(ctx context.Context, p *project, c *config, volumes map[string]string) (err error) {
	for _, name := range slices.Sorted(maps.Keys(volumes)) {
		// A volume that was created by hand may have options that the files lack. A stop would unmount its data.
		v, err := d.engine.Volume(ctx, name)
		if errors.Is(err, engine.ErrNotFound) {
			continue // see unusedVolumes
		}
		if err != nil {
			return fmt.Errorf("inspect volume %s: %w", name, err)
		}
		if v.Driver != "local" || len(v.Options) > 0 {
			return refuse("the volume %s %s", name, hasOptions)
		}
	}
	for _, other := range p.foreign {
		for _, m := range other.Mounts {
			if volumes[m.Name] != "" {
				return refuse("container %s is not part of the project, but uses its volume %s: remove the "+
					"container, or add it to the project", other.Name(), m.Name)
			}
		}
	}
	s, err := d.checkReproducible(ctx, p, c)
	if err != nil {
		return err
	}
	if s.checkDependencies(time.Now()); len(s.plan.Blockers) > 0 {
		return refuse("%s", strings.Join(s.plan.Blockers, "; "))
	}
	return nil
}

// askForBinds returns a refusal that tells the user which bind mounts to add. Each future directory is first linked to
// the matching volume, because a "compose up" with the added mounts must still find the data.
func (d *Driver) askForBinds(
	ctx context.Context, p *project, volumes map[string]string, binds []bind, dryRun bool,
) error {
	text, err := addBinds(nil, binds)
	if err == nil && !dryRun {
		err = d.linkVolumes(ctx, filepath.Join(p.workDir(), volumesDir), volumes)
	}
	if err != nil {
		return err
	}
	files := p.files(p.dir)
	next := "then repeat this command"
	if dryRun {
		next = "but only after running this command without --dry-run"
	}
	refusal := refuse("Compose would not read a generated override file for this project. Add these lines to %s, "+
		"in place of any mount with the same target, %s:", files[len(files)-1], next)
	return cmdline.Errorf("%w\n\n%s", refusal, cmdline.Join(strings.Split(strings.TrimSpace(text), "\n"), "\n"))
}

func (d *Driver) linkVolumes(ctx context.Context, parent string, volumes map[string]string) error {
	if err := os.MkdirAll(parent, 0o700); err != nil {
		return err
	}
	for name, base := range volumes {
		v, err := d.engine.Volume(ctx, name)
		if err == nil {
			err = os.Symlink(v.Mountpoint, filepath.Join(parent, base))
		}
		if err != nil && !errors.Is(err, os.ErrExist) {
			return err
		}
	}
	return nil
}

// linkedVolumes returns the links that linkVolumes has made: the paths of volumes' data by the links' names.
func linkedVolumes(workDir string) map[string]string {
	links := map[string]string{}
	entries, _ := os.ReadDir(filepath.Join(workDir, volumesDir)) // there is none before a conversion
	for _, e := range entries {
		target, err := os.Readlink(filepath.Join(workDir, volumesDir, e.Name()))
		if err == nil && filepath.IsAbs(target) && filepath.Base(target) == "_data" {
			links[e.Name()] = target
		}
	}
	return links
}

var unsafeInName = regexp.MustCompile(`[^A-Za-z0-9_.-]+`)

// nameVolumes chooses a directory for each convertible volume, and returns the bind mounts that the files still lack.
// existing is the result of declaredVolumes.
func nameVolumes(p *project, c *config, existing []string) (volumes map[string]string, binds []bind, _ error) {
	volumes = map[string]string{}
	for base, target := range linkedVolumes(p.workDir()) {
		volumes[filepath.Base(filepath.Dir(target))] = base
	}
	choose := func(volume, wish string) string {
		for n, base := 2, wish; volumes[volume] == ""; n, base = n+1, fmt.Sprintf("%s-%d", wish, n) {
			_, err := os.Lstat(filepath.Join(p.workDir(), volumesDir, base))
			if err != nil && !slices.Contains(slices.Collect(maps.Values(volumes)), base) {
				volumes[volume] = base
			}
		}
		return filepath.Join(volumesDir, volumes[volume])
	}
	add := func(b bind) error {
		i := slices.IndexFunc(binds, func(o bind) bool { return o.service == b.service && o.target == b.target })
		if i < 0 {
			binds = append(binds, b)
		} else if binds[i].source != b.source {
			return refuse("each replica of service %s has a volume of its own at %s: scale the service to one "+
				"replica, or mount a tmpfs there", b.service, b.target)
		}
		return nil
	}
	for _, one := range p.containers {
		declared, exists := c.Services[one.service()]
		for _, m := range slices.SortedFunc(slices.Values(one.Mounts), byDestination) {
			key, own := c.volumeKey(m.Name), declared.mountAt(m.Destination)
			if r := c.Volumes[key]; !exists || m.Type != "volume" || r.isTmpfs() || r.unconvertible() != "" {
				continue
			}
			if own.Type == "bind" { // the user has added the lines, or else checkConvertible refuses
				continue
			}
			if key == "" {
				key = anonymousName(one.service(), m.Destination)
			}
			source := filepath.Join(choose(m.Name, key), own.Volume.Subpath)
			target := cmp.Or(own.Target, m.Destination) // Compose merges mounts by the exact text of their targets
			if err := add(bind{one.service(), source, target, !m.RW}); err != nil {
				return nil, nil, err
			}
		}
	}
	// A service without a container, such as a backup job in a profile, must follow the data too.
	for _, name := range existing {
		choose(name, c.volumeKey(name))
	}
	for _, name := range slices.Sorted(maps.Keys(c.Services)) {
		for _, m := range c.Services[name].Volumes {
			if base := volumes[c.Volumes[m.Source].Name]; m.Type == "volume" && base != "" {
				source := filepath.Join(volumesDir, base, m.Volume.Subpath)
				if err := add(bind{name, source, m.Target, m.ReadOnly}); err != nil {
					return nil, nil, err
				}
			}
		}
	}
	return volumes, binds, nil
}

func byDestination(a, b engine.Mount) int { return strings.Compare(a.Destination, b.Destination) }

// mountAt returns the service's mount at a path, or the zero value.
func (s service) mountAt(target string) serviceMount {
	for _, m := range s.Volumes {
		if filepath.Clean(m.Target) == filepath.Clean(target) {
			return m
		}
	}
	return serviceMount{}
}

func (d *Driver) convertCommand(dir string) cmdline.Command {
	convert := cmdline.StoreConvert.With(dir)
	if d.socket != "" {
		convert = convert.With("--socket", d.socket)
	}
	return hostcmd.AsRoot(convert)
}

// MakeMovable implements contract.Containers.
func (d *Driver) MakeMovable(ctx context.Context, dir string) []hostcmd.Step {
	p, err := d.find(ctx, dir)
	if err != nil {
		return nil // Offer reports it
	}
	c, err := d.recentConfig(ctx, p)
	if err != nil {
		return nil
	}
	external := c.externalVolumes(c.selection(p.wanted(time.Now())))
	declared, _ := d.declaredVolumes(ctx, c) // Offer reports the error
	volumes, _, err := nameVolumes(p, c, declared)
	if err == nil && len(volumes)+len(external) == 0 && p.Conversion == nil {
		return nil
	}
	effect := "restarts the project once, with the data of its volumes in " + filepath.Join(p.workDir(), volumesDir)
	if len(external) > 0 {
		effect += "; no other project can use the external " + strings.Join(external, ", ") + " afterwards"
	}
	convert := withExternal(d.convertCommand(dir), external)
	return []hostcmd.Step{{Reason: volumesReason, Command: convert, Effect: effect}}
}
