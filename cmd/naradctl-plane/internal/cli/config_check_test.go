package cli

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/test/rig/testca"
)

// The validation and the daemon refuse the same configurations, with the code after which systemd does not restart.
func TestValidationFindsWhatAStartWould(t *testing.T) {
	dir := t.TempDir()
	file := func(name, text string) string {
		must.OK(t, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
		return filepath.Join(dir, name)
	}
	const recipe = "version: echo 1\nstart: 'true'\nstop: 'true'\n"
	good, data, address := file("my app.yaml", recipe), filepath.Join(dir, "data"), unusedAddress(t)
	certificate := flagsOf(testca.New(t).Files(t, 7))
	missing := []string{"--tls-ca", dir + "/no.crt", "--tls-cert", good, "--tls-key", good}
	for _, c := range []struct {
		daemon, cause string
		flags         []string
	}{
		{"agent", "stopp", []string{"--stores", "app=exec:" + file("typo.yaml", recipe+"stopp: x\n")}},
		{"agent", "stop: this command", []string{"--stores", "app=exec:" + file("short.yaml", "version: a\nstart: b")}},
		{"agent", "none.yaml", []string{"--stores", "app=exec:" + dir + "/none.yaml"}},
		{"agent", "option prot", []string{"--stores", "db=postgresql?prot=5432"}},
		{"agent", "postgresql and redis are built in", []string{"--stores", "db=postgres"}},
		{"agent", "separate the elements", []string{"--stores", "app=exec:" + good + " db=redis"}},
		{"agent", "a comma ends an element", []string{"--stores", "app=exec:/etc/a,b.yaml"}},
		{"agent", "agent.stores_dir", []string{"--stores-dir", good + "/stores"}},
		{"agent", "no.crt", missing},
		{"agent", "does not name other.example", append([]string{"--advertise", "other.example:7500"}, certificate...)},
		{"controller", "no.crt", missing},
		{"controller", "controller.data_dir", []string{"--data-dir", good}},
		{"controller", "is also controller.listen", []string{"--telemetry-metrics-listen", address}},
	} {
		args := append([]string{c.daemon, "--listen", address, "--data-dir", data}, c.flags...)
		show := append([]string{"config", "show", c.daemon, "--effective"}, args[1:]...)
		run(t, "", show...).is(t, codeUsage, c.cause)
		if !t.Failed() { // otherwise the daemon might keep running
			run(t, "", args...).is(t, codeUsage, c.cause)
		}
	}
	run(t, "", "config", "show", "agent", "--effective", "--data-dir", data, "--stores",
		"app=exec:"+good+",db=postgresql?bin=/opt/my db/bin&port=5433,other=unix:/run/my driver.sock").
		is(t, codeDone, "my app.yaml")
	if _, err := os.Stat(data); err == nil {
		t.Error("the data directory was created")
	}
}
