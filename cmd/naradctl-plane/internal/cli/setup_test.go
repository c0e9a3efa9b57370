package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// freshUser gives the test an empty working directory and no saved contexts.
func freshUser(t *testing.T) {
	t.Setenv("HOME", t.TempDir())
	t.Setenv("XDG_CONFIG_HOME", t.TempDir())
	t.Setenv("NARADPLANE_CONTEXT", "")
	t.Chdir(t.TempDir())
}

func typed(t *testing.T, line string) result {
	t.Helper()
	return run(t, "", strings.Fields(line)...)
}

func contentOf(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	must.OK(t, err)
	return string(text)
}

// TestSecuredSetUp goes from an empty directory to a controller at an IP address that enforces access control.
func TestSecuredSetUp(t *testing.T) {
	freshUser(t)
	typed(t, "tls init").is(t, codeDone)
	typed(t, "tls issue host --host localhost,127.0.0.1 --host ::1").is(t, codeDone)
	typed(t, "tls issue host --renew").is(t, codeDone)
	typed(t, "tls issue alice").is(t, codeDone)
	typed(t, "tls issue 127.0.0.1").is(t, codeDone) // without --host, this is a user certificate
	address := unusedAddress(t)
	controller := start(t, "controller", "--name", "c1", "--listen", address, "--data-dir", t.TempDir(),
		"--tls-ca", "ca.crt", "--tls-cert", "host.crt", "--tls-key", "host.key")
	defer controller.end(t)

	typed(t, "context save prod --use --tls-ca ca.crt --tls-cert alice.crt --tls-key alice.key --addr "+address).is(t,
		codeDone)
	eventually(t, "the controller accepts grants", func() bool {
		return typed(t, "cluster access grant alice --role viewer").code == codeDone
	})
	typed(t, "cluster access enforce on").follow(t) // it would lock alice out
	typed(t, "cluster access enforce on").is(t, codeDone)
	typed(t, "topic list --tls-cert 127.0.0.1.crt --tls-key 127.0.0.1.key").is(t, codeRefused, "has no grant")
	typed(t, "cluster access admit n1 --host n1:7500").is(t, codeUsage, "without a port")

	must.OK(t,
		os.WriteFile("ci.token", []byte(typed(t, "cluster access grant ci --role viewer --token").stdout), 0o600))
	typed(t, "context save ci --tls-ca ca.crt --token-file ci.token --addr "+address).is(t, codeDone)
	typed(t, "cluster access enforce on --context ci").is(t, codeRefused, "ci has the viewer role")
	typed(t, "cluster access enforce on --context ci --tls-cert alice.crt --tls-key alice.key").is(t, codeDone)
	events := start(t, "cluster", "events", "-f", "--context", "ci")
	eventually(t, "the first events", func() bool { return strings.Contains(events.stdout.String(), "alice") })
	typed(t, "cluster access grant ci --consume t").is(t, codeDone)
	events.wait(t).is(t, codeRefused, "viewer role")

	// The suggested grant adds what is missing, and keeps the topics and the expiry.
	typed(t, "tls issue shop").is(t, codeDone)
	typed(t, "cluster access grant shop --produce orders-* --consume returns --until 2099-06-15").is(t, codeDone)
	const asShop = "cluster events --tls-cert shop.crt --tls-key shop.key"
	typed(t, asShop).follow(t)
	typed(t, asShop).is(t, codeDone)
	typed(t, "cluster access list").is(t, codeDone, "orders-*", "returns", "2099-06")
	t.Chdir(t.TempDir())
	typed(t, "topic list").is(t, codeDone)
}

func TestTLSCommandsNeverOverwriteAKey(t *testing.T) {
	freshUser(t)
	typed(t, "tls issue alice").is(t, codeError, "tls init")
	ca := typed(t, "tls init --days 10").stdout
	until := ca[strings.Index(ca, "("):strings.Index(ca, ")")]
	if out := typed(t, "tls issue alice").stdout; !strings.Contains(out, until) {
		t.Errorf("the certificate outlives its CA:\n%s%s", ca, out)
	}
	keys, cert := contentOf(t, "ca.key")+contentOf(t, "alice.key"), contentOf(t, "alice.crt")
	must.OK(t, os.WriteFile("bob.crt", nil, 0o600))
	for _, line := range []string{"init", "issue alice", "issue bob"} {
		typed(t, "tls "+line).is(t, codeRefused, "already exists")
	}
	for _, line := range []string{
		"ca --renew", "../x", "x --days 0", "x --host=", "x --host x:7400", "x --host *.example", "x --host 0.0.0.0",
		"x --host 10.0.0.256", "alice --renew --host x",
	} {
		typed(t, "tls issue "+line).is(t, codeUsage)
	}
	typed(t, "tls issue alice --renew").is(t, codeDone)
	if contentOf(t, "ca.key")+contentOf(t, "alice.key") != keys || contentOf(t, "alice.crt") == cert {
		t.Error("a key changed, or the renewed certificate did not")
	}
	if files, _ := filepath.Glob("*"); len(files) != 5 {
		t.Errorf("refused commands left files: %v", files)
	}
	if info, err := os.Stat("alice.key"); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the key is not private: %v, %v", info, err)
	}
}

func TestContextPrecedence(t *testing.T) {
	freshUser(t)
	// connectsTo resolves the connection settings without connecting.
	connectsTo := func(want string, flags ...string) {
		t.Helper()
		a := &app{stdout: t.Output(), stderr: t.Output()}
		cmd, _, err := a.root().Find([]string{"topic", "list"})
		must.OK(t, err)
		must.OK(t, cmd.ParseFlags(flags))
		must.OK(t, a.prepare(cmd))
		if got := strings.Join(a.addrs, ","); got != want {
			t.Errorf("%v: addresses %s, want %s", flags, got, want)
		}
	}
	typed(t, "context save prod").is(t, codeUsage, "--addr is required")
	typed(t, "context save ../prod --addr p:1").is(t, codeUsage)
	_, file, _ := strings.Cut(strings.TrimSpace(typed(t, "context save prod --addr p:1").stdout), " in ")
	connectsTo("127.0.0.1:7400")
	typed(t, "context save prod --addr q:1 --token-file missing").is(t, codeUsage, "missing")
	typed(t, "context use prd").is(t, codeNotFound, "prod")
	typed(t, "context save prod --use").is(t, codeDone)
	connectsTo("p:1")
	connectsTo("127.0.0.1:7400", "--context", "none")

	must.OK(t, os.WriteFile(file, []byte("adr: [p:2]\n"), 0o600))
	typed(t, "context list").is(t, codeUsage, file, "adr")
	must.OK(t, os.WriteFile(file, []byte("\ufeffaddr:\r\n  - p:2\r\n"), 0o600))
	typed(t, "context save test --addr t:1").is(t, codeDone)
	t.Setenv("NARADPLANE_CONTEXT", "test")
	connectsTo("t:1")
	connectsTo("p:2", "--context", "prod")
	t.Setenv("NARADPLANE_ADDR", "e:1")
	connectsTo("e:1")
	connectsTo("f:1", "--addr", "f:1")

	t.Setenv("NARADPLANE_ADDR", "")
	t.Setenv("NARADPLANE_CONTEXT", "")
	typed(t, "context delete prod").is(t, codeDone)
	connectsTo("127.0.0.1:7400")
	if out := typed(t, "context list -o json").stdout; strings.Contains(out, "prod") ||
		!strings.Contains(out, `"t:1"`) {
		t.Errorf("list: %s", out)
	}
}
