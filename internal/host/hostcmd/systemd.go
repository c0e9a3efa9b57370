package hostcmd

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/host/subprocess"
)

// UnitDir holds the operator's systemd units.
const UnitDir = "/etc/systemd/system"

// UnitProperty returns a property of a systemd unit, or "" if it is unknown.
func UnitProperty(ctx context.Context, unit, name string) string {
	out, _ := subprocess.Command(ctx, "systemctl", "show", "--value", "--property", name, "--", unit).Output()
	return strings.TrimSpace(string(out))
}

// IsMainProcess reports whether a unit exists to run a process. A server that was started by hand is merely a member
// of another unit, such as ssh.service.
func IsMainProcess(ctx context.Context, unit string, pid int) bool {
	return unit != "" && pid != 0 && UnitProperty(ctx, unit, "MainPID") == strconv.Itoa(pid)
}

// DisableUnit returns the step that keeps the unit of a managed service from starting at boot. It stops nothing.
func DisableUnit(unit string) Step {
	return Step{
		Reason:  unit + " is started at boot, but only the agent may start it",
		Command: Root("systemctl", "disable", unit),
	}
}

// EnableUnit returns the step that undoes DisableUnit.
func EnableUnit(unit string) Step {
	return Step{Reason: unit + " does not start at boot", Command: Root("systemctl", "enable", unit)}
}

// AllowPath returns the step that lets this process write below dir, if only its unit's sandbox prevents that.
func AllowPath(dir string) []Step {
	existing := dir
	for _, err := os.Lstat(existing); err != nil && existing != "/"; _, err = os.Lstat(existing) {
		existing = filepath.Dir(existing)
	}
	readOnly := func(path string) bool { return errors.Is(unix.Access(path, unix.W_OK), unix.EROFS) }
	unit := ownUnit()
	// Process 1 sees the file systems without the sandbox.
	if dir == "/" || unit == "" || !readOnly(existing) || readOnly("/proc/1/root"+existing) {
		return nil
	}
	return []Step{allowPath(unit, dir, existing != dir)}
}

func allowPath(unit, dir string, create bool) Step {
	dropIns := filepath.Join(UnitDir, unit+".d")
	mkdir := []string{"mkdir", "-p", dropIns}
	if create {
		mkdir = append(mkdir, dir)
	}
	lines := []string{"[Service]", "ReadWritePaths=" + UnitWord("-"+dir)}
	if InHome(dir) {
		lines = append(lines, "ProtectHome=read-only")
	}
	sum := sha256.Sum256([]byte(dir))
	return Step{
		Reason: fmt.Sprintf("the sandbox of %s does not allow %s", unit, dir),
		Command: cmdline.All(Root(mkdir...), WriteFile(fmt.Sprintf("%s/path-%x.conf", dropIns, sum[:4]), lines...),
			Root("systemctl", "daemon-reload"), Root("systemctl", "restart", unit)),
	}
}

// InHome reports whether ProtectHome hides a path from a unit.
func InHome(path string) bool {
	return slices.ContainsFunc([]string{"/home/", "/root/", "/run/user/"}, func(home string) bool {
		return strings.HasPrefix(path+"/", home)
	})
}

// ownUnit returns the system service whose main process this is, or "".
func ownUnit() string {
	groups, _ := os.ReadFile("/proc/self/cgroup") // without it there is no systemd
	for line := range strings.Lines(string(groups)) {
		_, path, _ := strings.Cut(strings.TrimSpace(line), ":/system.slice/")
		if strings.HasSuffix(path, ".service") && os.Getppid() == 1 && os.Getenv("INVOCATION_ID") != "" {
			return filepath.Base(path)
		}
	}
	return ""
}
