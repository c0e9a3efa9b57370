package redis

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/naradctl/naradctl-plane/test/rig/must"
)

func TestDataDirectoryOfAUnitsCommand(t *testing.T) {
	config := filepath.Join(t.TempDir(), "redis.conf")
	must.OK(t, os.WriteFile(config, []byte("dir /srv/larger/\n"), 0o600))
	server := "/usr/bin/redis-server " + config
	for command, want := range map[string]string{
		server + " --supervised systemd": "/srv/larger",
		server + " --dir /srv/option":    "/srv/option",
		server + " --dir /srv/own data":  "",
		server + " $OPTIONS":             "",
		"/opt/wrapper " + config:         "",
	} {
		if got := commandDataDir(command, "/srv/own data"); got != want {
			t.Errorf("%s: got %q, want %q", command, got, want)
		}
	}
}
