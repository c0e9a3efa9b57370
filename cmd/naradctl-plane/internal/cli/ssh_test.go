package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// "make jump-test" and package tunnel cover connections that succeed.
func TestContextThroughSSHNeverConnectsDirectly(t *testing.T) {
	freshUser(t)
	dir := t.TempDir()
	const script = "#!/bin/sh\necho Permission denied >&2; exit 255"
	must.OK(t, os.WriteFile(filepath.Join(dir, "ssh"), []byte(script), 0o755))
	t.Setenv("PATH", dir)
	save := "context save prod --use --addr " + unusedAddress(t)
	typed(t, save+" --ssh=-oProxyCommand=x").is(t, codeUsage, "--ssh")
	typed(t, save+" --ssh ops@a,b").is(t, codeDone)
	typed(t, save).is(t, codeDone)
	typed(t, "context list").is(t, codeDone, "through ops@a,b")
	for _, command := range []string{"cluster status", "produce t x", "routes", "cluster events", "ui",
		"cluster snapshot save file"} {
		typed(t, command).is(t, codeError, "ssh ops@a: Permission denied; ssh b: Permission denied")
	}
	typed(t, "context save prod --ssh=").is(t, codeDone)
	typed(t, "topic list").is(t, codeError, "no controller answers")
}

func TestOnlyCommandsAreRewritten(t *testing.T) {
	m := &planev1.GetClusterStatusResponse{Findings: []*planev1.StatusFinding{{Text: "text", NextCommand: "next"}}}
	rewriteCommands(m.ProtoReflect(), strings.ToUpper)
	if f := m.GetFindings()[0]; f.GetText() != "text" || f.GetNextCommand() != "NEXT" {
		t.Errorf("got %v", f)
	}
}

func TestHostConnection(t *testing.T) {
	freshUser(t)
	const tls = "\ntls: {ca: /ca, cert: /%s, key: /key}"
	for name, text := range map[string]string{
		"controller": "controller: {advertise: 'b:7400'}" + fmt.Sprintf(tls, "controller"),
		"agent":      "agent: {controllers: ['a:7400', 'b:7400']}" + fmt.Sprintf(tls, "agent"),
		"packaged":   "controller: {listen: '127.0.0.1:7400'}",
	} {
		must.OK(t, os.WriteFile(name+".yaml", []byte(text), 0o600))
	}
	for files, want := range map[[2]string]string{
		{"controller", "agent"}: "[b:7400 a:7400]/controller",
		{"packaged", "agent"}:   "[a:7400 b:7400]/agent",
		{"packaged", "missing"}: "[]",
	} {
		c := (&app{stderr: t.Output()}).hostConnection(files[0]+".yaml", files[1]+".yaml")
		if got := fmt.Sprint(c.Addr, c.Cert); got != want {
			t.Errorf("%v: got %s, want %s", files, got, want)
		}
	}
}

func TestTLSCommandsUseTheContextsCA(t *testing.T) {
	freshUser(t)
	typed(t, "tls init --dir pki").is(t, codeDone)
	typed(t, "tls issue alice --dir pki").is(t, codeDone)
	typed(t, "context save prod --use --addr p:1 --tls-ca pki/ca.crt --tls-cert pki/alice.crt "+
		"--tls-key pki/alice.key").is(t, codeDone)
	typed(t, "tls issue bob").is(t, codeDone, "pki/bob.crt")
	typed(t, "tls init --renew").is(t, codeDone, "pki/ca.crt")
	typed(t, "tls init").is(t, codeDone)
	typed(t, "tls issue bob").is(t, codeDone, "certificate: bob.crt")
	typed(t, "tls issue bob --renew --context prod").is(t, codeDone, "pki/bob.crt")
	must.OK(t, os.Remove("pki/ca.key"))
	typed(t, "tls issue carol --context prod").is(t, codeError, "lost-ca-key.md")
}
