package dbhost

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/host/hostcmd"
)

// Successor is the systemd unit that runs a server after its release.
type Successor struct {
	Unit string
	// Setup are the commands that create or configure it.
	Setup []cmdline.Command
	// Enabled means that the unit starts at boot once Setup has run, without "systemctl enable".
	Enabled bool
	// Guard is a command that fails unless Setup has run. If it is empty, the unit must have been enabled.
	Guard cmdline.Command
	// Cleanup are the commands that follow the restart under the unit.
	Cleanup []cmdline.Command
}

// OwnUnit returns the unit that exists to run a server, unless the agent has created it.
func OwnUnit(ctx context.Context, p Process) string {
	unit, err := foreignUnit(ctx, p)
	if err != nil || p.PID == 0 {
		return ""
	}
	return unit
}

// ReturnToUnit returns the steps that hand a released server back to its own systemd unit. hasUnit is false if the
// server has no persistent unit.
func (h Host) ReturnToUnit(ctx context.Context, dir string, p Process) (steps []hostcmd.Step, hasUnit bool) {
	unit := OwnUnit(ctx, p)
	if p.PID == 0 {
		unit = h.Note(dir, unitNote)
	}
	if unit == "" {
		return nil, false
	}
	switch hostcmd.UnitProperty(ctx, unit, "UnitFileState") {
	case "disabled":
		return []hostcmd.Step{hostcmd.EnableUnit(unit)}, true
	case "transient", "":
		return nil, false
	}
	return nil, true
}

var notInName = regexp.MustCompile(`\W`)

// FreeName derives a name from the partition's name, adding a number until taken returns false. The name has no dash,
// because Debian's units turn a dash into a slash.
func FreeName(partition string, taken func(string) bool) string {
	base := notInName.ReplaceAllString(fmt.Sprintf("%.100s", strings.TrimSuffix(partition, "/0")), "_")
	name := base
	for n := 2; taken(name); n++ {
		name = fmt.Sprintf("%s_%d", base, n)
	}
	return name
}

// NewUnit returns a new unit that runs the server as the agent's transient unit does. socketDirs are created at each
// start if they are directly below /run. The unit is world-readable, so s.Command must contain no secret.
func (s Server) NewUnit(product string, socketDirs []string) Successor {
	unitOf := func(name string) string { return product + "-" + name + ".service" }
	unit := unitOf(FreeName(s.Partition, func(name string) bool {
		return Exists(filepath.Join(hostcmd.UnitDir, unitOf(name))) || Exists("/lib/systemd/system/"+unitOf(name))
	}))
	exec := func(args ...string) string {
		var words []string
		for _, arg := range args {
			words = append(words, hostcmd.UnitWord(strings.ReplaceAll(arg, "$", "$$")))
		}
		return strings.Join(words, " ")
	}
	lines := []string{"[Unit]", "Wants=network-online.target", "After=network-online.target",
		"RequiresMountsFor=" + hostcmd.UnitWord(s.Dir), "[Service]", "User=" + hostcmd.UnitWord(s.Account.Name)}
	for _, dir := range socketDirs {
		// The server's user chooses these paths, so an existing directory must keep its owner.
		if dir = filepath.Clean(dir); inRun(dir) && cmdline.IsPlain(dir) && s.Account.CanWrite(dir) {
			lines = append(lines, "ExecStartPre=-+"+exec("/bin/sh", "-c",
				"test -e "+dir+" || "+cmdline.New("install", "-d", "-o", s.Account.Name, dir).String()))
		}
	}
	lines = append(lines, s.Directives...)
	lines = append(lines, "ExecStart="+exec(s.Command...), "Restart=on-failure", "KillMode=mixed",
		fmt.Sprintf("KillSignal=%d", s.StopSignal), "TimeoutStopSec=1h", "OOMPolicy=continue", "LimitNOFILE=65535",
		"[Install]", "WantedBy=multi-user.target")
	write := hostcmd.WriteFile(filepath.Join(hostcmd.UnitDir, unit), lines...)
	return Successor{Unit: unit, Setup: []cmdline.Command{write}}
}

// HandOver returns the steps that put a released server, whose process is p, under its successor. If restart is false,
// the successor takes over only at the next boot.
func (h Host) HandOver(s Server, p Process, next Successor, restart bool) []hostcmd.Step {
	if !h.Systemd {
		return []hostcmd.Step{{Reason: fmt.Sprintf("nothing starts the server at boot: have user %s run %s",
			s.Account.Name, cmdline.New(s.Command...))}}
	}
	groups, _ := os.ReadFile(p.path("cgroup")) // a process that has exited has none
	return s.handOver(next, restart && strings.Contains(string(groups), "/"+s.unit()+"\n"))
}

// Prepare returns the step that makes the unit start at boot.
func (next Successor) Prepare() hostcmd.Step {
	commands := append(slices.Clone(next.Setup), hostcmd.Root("systemctl", "daemon-reload"))
	if !next.Enabled {
		commands = append(commands, hostcmd.Root("systemctl", "enable", next.Unit))
	}
	return hostcmd.Step{Reason: "to start the server at boot, as " + next.Unit, Command: cmdline.All(commands...)}
}

func (s Server) handOver(next Successor, restart bool) []hostcmd.Step {
	if !restart {
		return []hostcmd.Step{next.Prepare()}
	}
	// The server is not stopped unless the first step has succeeded. A pattern, unlike a name, may match no unit, as
	// after a reboot.
	commands := append([]cmdline.Command{
		cmp.Or(next.Guard, cmdline.New("test", "-L", hostcmd.UnitDir+"/multi-user.target.wants/"+next.Unit)),
		hostcmd.Root("systemctl", "stop", strings.TrimSuffix(s.unit(), "service")+"*"),
		hostcmd.Root("systemctl", "start", next.Unit),
	}, next.Cleanup...)
	return []hostcmd.Step{next.Prepare(), {
		Reason:  "then, to run it under that unit before the next boot",
		Effect:  "restarts the server, which disconnects its clients",
		Command: cmdline.All(commands...),
	}}
}
