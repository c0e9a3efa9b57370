package subprocess

import (
	"context"
	"net/url"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
)

// managerVariables are addressed by systemd to a unit's main process. A child that inherits these variables reports its
// own state as the daemon's, or expects descriptors that the child does not have.
var managerVariables = []string{
	"NOTIFY_SOCKET", "WATCHDOG_USEC", "WATCHDOG_PID", "SYSTEMD_EXEC_PID", "JOURNAL_STREAM", "FDSTORE",
	"LISTEN_FDS", "LISTEN_FDNAMES", "LISTEN_PID", "LISTEN_PIDFDID", "MEMORY_PRESSURE_WATCH", "MEMORY_PRESSURE_WRITE",
}

var (
	collectorCredential = regexp.MustCompile(`^OTEL_EXPORTER_OTLP_(\w+_)?(HEADERS|CLIENT_KEY|CLIENT_CERTIFICATE)$`)
	collectorEndpoint   = regexp.MustCompile(`^(OTEL_EXPORTER|NARADPLANE_TELEMETRY)_OTLP_(\w+_)?ENDPOINT$`)
)

// Command is exec.CommandContext without the daemon's private environment variables. The command inherits all other
// variables, because operators configure a store's commands through the agent's environment.
func Command(ctx context.Context, program string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Env = slices.DeleteFunc(os.Environ(), isPrivate)
	return cmd
}

// isPrivate reports whether a NAME=VALUE entry is meant only for the daemon, or holds the daemon's credentials.
func isPrivate(entry string) bool {
	name, value, _ := strings.Cut(entry, "=")
	if collectorEndpoint.MatchString(name) {
		endpoint, err := url.Parse(value)
		return strings.Contains(value, "@") || err == nil && endpoint.RawQuery != "" // a password or a token
	}
	return slices.Contains(managerVariables, name) || collectorCredential.MatchString(name)
}
