package execdriver

import (
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

func TestCommandsInheritAllButTheAgentsPrivateVariables(t *testing.T) {
	inherited := map[string]bool{
		"NOTIFY_SOCKET=/nowhere":                                    false,
		"WATCHDOG_USEC=30000000":                                    false,
		"LISTEN_FDS=1":                                              false,
		"OTEL_EXPORTER_OTLP_HEADERS=key=secret":                     false,
		"OTEL_EXPORTER_OTLP_TRACES_HEADERS=key=secret":              false,
		"OTEL_EXPORTER_OTLP_CLIENT_KEY=/host.key":                   false,
		"OTEL_EXPORTER_OTLP_METRICS_ENDPOINT=https://c/?key=secret": false,
		"NARADPLANE_TELEMETRY_OTLP_ENDPOINT=https://u:secret@c":     false,

		"OTEL_EXPORTER_OTLP_ENDPOINT=https://c:4318": true,
		"LISTEN_PORT=80":                 true,
		"REDISCLI_AUTH=p@ss":             true,
		"CREDENTIALS_DIRECTORY=/nowhere": true,
		"NARADPLANE_TOKEN_FILE=/token":   true,
	}
	for entry := range inherited {
		name, value, _ := strings.Cut(entry, "=")
		t.Setenv(name, value)
	}
	for entry, want := range inherited {
		name, value, _ := strings.Cut(entry, "=")
		got := must.Get(Run(t.Context(), `printf %s "$`+name+`"`, driver.Partition{Name: "t/0"}, ""))
		if (got == value) != want {
			t.Errorf("%s: the command sees %q", entry, got)
		}
	}
}
