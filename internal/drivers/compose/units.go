package compose

import (
	"context"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/host/hostcmd"
	"github.com/naradctl/naradctl-plane/internal/host/subprocess"
)

// unit is a systemd service that starts a project. A oneshot one has no process by which it could be found.
type unit struct {
	name string
	// state is "enabled", "disabled" or another value of UnitFileState.
	state string
	// selectsFiles means that the unit names the Compose files explicitly. Compose then ignores a generated override.
	selectsFiles bool
}

// findUnits returns the units that run "compose up" or "compose start" for the project in dir.
func findUnits(ctx context.Context, dir string) []unit {
	args := []string{"show", "--property", "Id,UnitFileState,WorkingDirectory,Environment,ExecStart", "--", "*.service"}
	// The pattern matches only loaded units, which a disabled one may not be.
	files, _ := filepath.Glob(hostcmd.UnitDir + "/*.service")
	for _, path := range files {
		if !strings.HasSuffix(path, "@.service") {
			args = append(args, filepath.Base(path))
		}
	}
	out, _ := subprocess.Command(ctx, "systemctl", args...).Output() // without systemd there are none
	return parseUnits(string(out), dir)
}

var (
	startsProject = regexp.MustCompile(`[ /-]compose (.* )?(up|start)\b`)
	namesFiles    = regexp.MustCompile(`[ /-]compose (.* )?(-f|--file)[ =].* (up|start)\b|COMPOSE_FILE=`)
)

// parseUnits finds the units of the project in dir in the output of "systemctl show".
func parseUnits(text, dir string) (units []unit) {
	for block := range strings.SplitSeq(text, "\n\n") {
		properties := map[string]string{}
		for line := range strings.Lines(block) {
			key, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), "=")
			properties[key] += value
		}
		command, workDir := properties["ExecStart"], strings.TrimLeft(properties["WorkingDirectory"], "!-")
		words := strings.FieldsFunc(command+" "+properties["Environment"], func(r rune) bool {
			return strings.ContainsRune(` =;:"'`, r)
		})
		named := strings.Contains(command+" ", " "+dir+" ") || strings.Contains(command, " "+dir+"/") ||
			slices.ContainsFunc(append(words, workDir), func(word string) bool {
				return filepath.IsAbs(word) && inside(resolve(word), dir)
			})
		selectsFiles := namesFiles.MatchString(command + properties["Environment"])
		u := unit{properties["Id"], properties["UnitFileState"], selectsFiles}
		if named && startsProject.MatchString(command) && !slices.Contains(units, u) {
			units = append(units, u)
		}
	}
	return units
}

// unitSteps returns a step for each of the project's systemd units with the given UnitFileState.
func unitSteps(ctx context.Context, dir, state string, step func(unit string) hostcmd.Step) (steps []hostcmd.Step) {
	for _, u := range findUnits(ctx, dir) {
		if u.state == state {
			steps = append(steps, step(u.name))
		}
	}
	return steps
}

// DisableAutostart implements contract.Hooks. The engine needs no step: a freeze removes the containers.
func (*Driver) DisableAutostart(ctx context.Context, dir string) []hostcmd.Step {
	return unitSteps(ctx, dir, "enabled", hostcmd.DisableUnit)
}

// HandOver implements contract.Hooks. The containers still have their restart policies.
func (*Driver) HandOver(ctx context.Context, p driver.Partition) ([]hostcmd.Step, error) {
	return unitSteps(ctx, p.Directory, "disabled", hostcmd.EnableUnit), nil
}
