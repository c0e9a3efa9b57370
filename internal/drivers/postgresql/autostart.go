package postgresql

import (
	"context"
	"path/filepath"
	"strings"

	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/drivers/dbhost"
	"github.com/naradctl/naradctl-plane/internal/host/hostcmd"
	"github.com/naradctl/naradctl-plane/internal/host/systemd"
)

// Debian's generator makes postgresql.service start each cluster whose start.conf is missing or says "auto". Disabling
// the cluster's own unit does not prevent that. With "manual", the agent can still start the unit.
const (
	startFile = "start.conf"
	metaUnit  = "postgresql.service"
)

// startsAutomatically reports whether postgresql.service starts the cluster.
func (c debianCluster) startsAutomatically() bool {
	text, err := c.owner.ReadFile(filepath.Join(c.confDir, startFile))
	var words []string
	for line := range strings.Lines(string(text)) {
		line, _, _ = strings.Cut(line, "#")
		words = append(words, strings.Fields(line)...)
	}
	return dbhost.Absent(err) || len(words) == 1 && words[0] == "auto"
}

// Dormant returns Debian's clusters that are stopped now, but start at boot.
func Dormant(ctx context.Context) (found []systemd.Dormant) {
	enabled := func(unit string) bool { return len(systemd.Local.Enabled(unit)) > 0 }
	for _, c := range debianClusters(debianRoot) {
		atBoot := enabled(c.unit()) || enabled(metaUnit) && c.startsAutomatically()
		hasData := dbhost.Exists(filepath.Join(c.dataDir, "PG_VERSION"))
		if atBoot && hasData && dbhost.IsDormant(ctx, c.unit(), c.dataDir) {
			found = append(found, systemd.Dormant{Unit: c.unit(), Dir: c.dataDir, Ports: []int{c.port}})
		}
	}
	return found
}

// setStart returns the command that writes a mode to start.conf, and keeps its comments.
func (c debianCluster) setStart(mode string) cmdline.Command {
	path := filepath.Join(c.confDir, startFile)
	if !dbhost.Exists(path) {
		return cmdline.Pipe(cmdline.New("echo", mode), hostcmd.As(c.owner.Name, "tee", path))
	}
	return hostcmd.As(c.owner.Name, "sed", "-Ei", "s/^[[:space:]]*[a-z]+/"+mode+"/", path)
}

// successor describes the cluster's unit as the unit that will run a released server. The unit is enabled explicitly
// only if postgresql.service is not enabled, because pg_upgradecluster retires a cluster through start.conf alone.
func (c debianCluster) successor(ctx context.Context, setup ...cmdline.Command) dbhost.Successor {
	return dbhost.Successor{
		Unit: c.unit(), Setup: append(setup, c.setStart("auto")),
		Enabled: hostcmd.UnitProperty(ctx, metaUnit, "UnitFileState") == "enabled",
		Guard:   cmdline.New("test", "-L", "/run/systemd/generator/"+metaUnit+".wants/"+c.unit()),
	}
}

// DisableAutostart implements contract.Hooks for Debian's clusters.
func (*Driver) DisableAutostart(ctx context.Context, dir string) []hostcmd.Step {
	return disableAutostart(ctx, debianClusters(debianRoot), dir)
}

func disableAutostart(ctx context.Context, clusters []debianCluster, dir string) (steps []hostcmd.Step) {
	for _, c := range clusters {
		if c.dataDir != dir {
			continue
		}
		if c.startsAutomatically() {
			steps = append(steps, hostcmd.Step{
				Reason:  "Debian starts the cluster " + c.String() + " at boot, but only the agent may start it",
				Command: cmdline.All(c.setStart("manual"), hostcmd.Root("systemctl", "daemon-reload")),
			})
		}
		if hostcmd.UnitProperty(ctx, c.unit(), "UnitFileState") == "enabled" {
			steps = append(steps, hostcmd.DisableUnit(c.unit()))
		}
	}
	return steps
}

// ownCluster returns the Debian cluster whose configuration the server uses, or false if no cluster matches.
func (s *server) ownCluster(clusters []debianCluster) (debianCluster, bool) {
	for _, c := range clusters {
		if c.dataDir == s.partition.Directory && s.Settings["config_file"] == filepath.Join(c.confDir, mainFile) {
			return c, true
		}
	}
	return debianCluster{}, false
}
