package clients_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/prototext"

	"github.com/naradctl/naradctl-plane/client"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/test/rig/need"
)

// secured is a controller and an agent with TLS and access control, and a workstation as setup leaves it. The harness
// cannot provide it, because its credentials are process-wide.
type secured struct {
	*testing.T
	ctx               context.Context
	home              string // also the working directory of all commands
	controller, agent string
	kill              map[string]func() // by data directory
}

func (s *secured) command(name string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(s.ctx, name, args...)
	cmd.Dir = s.home
	cmd.Env = append(os.Environ(), "HOME="+s.home, "XDG_CONFIG_HOME="+s.home+"/.config", "NARADPLANE_CONTEXT=",
		"PATH="+s.home+"/bin:"+os.Getenv("PATH"))
	return cmd
}

// sh runs a script. With retry, it is repeated until it succeeds.
func (s *secured) sh(retry bool, script string) {
	s.Helper()
	must.OK(s, harness.Poll(s.ctx, script, func() error {
		out, err := s.command("bash", "-euo", "pipefail", "-c", script).CombinedOutput()
		if err != nil {
			err = errors.Join(err, errors.New(string(out)))
		}
		if err != nil && !retry {
			return harness.Fatal(err)
		}
		return err
	}))
}

func (s *secured) read(name string) string {
	s.Helper()
	text, err := os.ReadFile(filepath.Join(s.home, name))
	must.OK(s, err)
	return string(text)
}

// tls returns the settings that trust a CA, with the named certificate if there is one.
func (s *secured) tls(ca, name string) *tls.Config {
	c := &tls.Config{RootCAs: x509.NewCertPool()}
	c.RootCAs.AppendCertsFromPEM([]byte(s.read(ca)))
	if name != "" {
		pair, err := tls.X509KeyPair([]byte(s.read(name+".crt")), []byte(s.read(name+".key")))
		must.OK(s, err)
		// Unlike Certificates, this also presents a certificate of a CA that the server does not list.
		c.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return &pair, nil }
	}
	return c
}

// ca is the directory of the CA and its certificates.
const ca = ".config/naradctl-plane/clusters/default"

// daemon starts a controller or an agent with a data directory. It ends with the test.
func (s *secured) daemon(dir string, args ...string) {
	daemon := s.command(live.binary, append(args, "--data-dir", dir,
		"--tls-ca", ca+"/ca.crt", "--tls-cert", ca+"/host.crt", "--tls-key", ca+"/host.key")...)
	must.OK(s, daemon.Start())
	s.kill[dir] = func() { _ = daemon.Process.Kill(); _ = daemon.Wait() }
	s.Cleanup(s.kill[dir])
}

func startSecured(t *testing.T) *secured {
	s := &secured{
		t, within(t, 5*time.Minute), t.TempDir(), harness.FreeAddress(), harness.FreeAddress(), map[string]func(){},
	}
	must.OK(t, os.Mkdir(filepath.Join(s.home, "bin"), 0o755))
	must.OK(t, os.Symlink(live.binary, filepath.Join(s.home, "bin", "naradctl-plane")))
	s.sh(false, `mkdir -p other `+ca+`
		(cd other; naradctl-plane tls init; naradctl-plane tls issue app)
		cd `+ca+`; naradctl-plane tls init; naradctl-plane tls issue admin
		naradctl-plane tls issue host --host 127.0.0.1
		naradctl-plane context save default --use --addr `+s.controller+` \
			--tls-ca ca.crt --tls-cert admin.crt --tls-key admin.key`)
	s.daemon("ctl-1", "controller", "--name", "ctl-1", "--listen", s.controller)
	s.daemon("node-1", "agent", "--node-id", "node-1", "--listen", s.agent, "--controllers", s.controller)
	s.sh(true, "naradctl-plane cluster settings set high_disk_percent=100")
	s.sh(true, "naradctl-plane topic create payroll --partitions 1")
	s.sh(true, "naradctl-plane cluster access grant admin --role admin")
	s.sh(false, `naradctl-plane cluster access enforce on
		naradctl-plane topic create orders --partitions 1 --parent payroll
		naradctl-plane tls issue app
		naradctl-plane cluster access grant app --produce orders --consume 'returns-*'
		cp `+ca+`/app.* .`)
	return s
}

// TestSecuredCluster follows the guide to a secured cluster, and then gets each thing wrong.
func TestSecuredCluster(t *testing.T) {
	need.Slow(t)
	need.Programs(t, "bash", "curl", "node", "npm", "grpc_python_plugin")
	if text, err := built(); err != nil {
		t.Fatalf("%v\n%s", err, text)
	}
	s := startSecured(t)
	s.followGuide()
	t.Run("Go refusals", s.goRefusals)
	t.Run("other topics stay hidden", s.hiddenTopics)
	t.Run("TypeScript", func(t *testing.T) {
		text, err := npm(s.ctx, []string{
			"CLUSTER_TEST_SECURED=" + s.controller, "CLUSTER_TEST_PLAIN=" + live.cluster.Controllers[0].Address,
			"CLUSTER_TEST_FILES=" + s.home,
		}, "node", "--test", "dist/test/secured.test.js")
		if err != nil || !strings.Contains(text, "# pass 3") {
			t.Errorf("%v\n%s", err, text)
		}
	})
	t.Run("revocation", s.revocation)
	t.Run("Python decommissions a node", s.pythonDecommission)
}

// followGuide runs the snippets of the guide's section on secured clusters.
func (s *secured) followGuide() {
	_, section := guide(s.T)
	root, err := filepath.Abs("../../..")
	must.OK(s, err)
	if out, err := exec.CommandContext(s.ctx, "make", "-C", root, "generate-python").CombinedOutput(); err != nil {
		s.Fatalf("%v\n%s", err, out)
	}
	ran := map[string]bool{}
	for _, b := range snippets.FindAllStringSubmatch(section, -1) {
		code := strings.NewReplacer("node-1:7400", s.controller, "node-1:7500", s.agent).Replace(b[2])
		var cmd *exec.Cmd
		switch ran[b[1]] = true; b[1] {
		case "sh":
			s.sh(strings.HasPrefix(code, "curl"), code) // the agent may not know the new token yet
			continue
		case "python":
			cmd = s.command("/usr/bin/python3", "-c", code)
			cmd.Env = append(cmd.Env, pythonPath)
		case "go":
			file := filepath.Join(s.home, "main.go")
			must.OK(s, os.WriteFile(file, []byte(code), 0o644))
			build := exec.CommandContext(s.ctx, "go", "build", "-o", file+".bin", file)
			if out, err := build.CombinedOutput(); err != nil {
				s.Fatalf("%v\n%s", err, out)
			}
			cmd = s.command(file + ".bin")
		case "ts":
			file := filepath.Join(root, "clients/typescript/dist/guide-secured.mjs")
			must.OK(s, os.WriteFile(file, []byte(code), 0o644))
			cmd = s.command("node", file)
		default:
			s.Fatalf("no test runs a snippet in %s", b[1])
		}
		if out, err := cmd.CombinedOutput(); err != nil {
			s.Fatalf("%v\n%s\n%s", err, code, out)
		}
	}
	if len(ran) != 4 {
		s.Fatalf("ran %v", ran)
	}
	// One record each from curl, Go, TypeScript and Python.
	s.sh(true, `test "$(naradctl-plane topic peek orders --format %v --tls-ca ca.crt --token-file shop.token \
		--context none --addr `+s.controller+` | grep -c hello)" = 4`)
}

func (s *secured) goRefusals(t *testing.T) {
	token, trusting := s.read("shop.token"), s.tls("ca.crt", "")
	for cause, o := range map[string]client.Options{
		"HTTPS server":                     {},
		"unknown token":                    {TLS: trusting, Token: "wrong"},
		"certificate or a token":           {TLS: trusting},
		"unknown authority":                {TLS: s.tls("other/ca.crt", ""), Token: token},
		"refuses the client's certificate": {TLS: s.tls("ca.crt", "other/app")},
		"without TLS":                      {TLS: trusting, Controllers: live.cluster.ControllerAddresses()},
		"which needs TLS":                  {Agents: []string{s.agent}},
		"cluster access grant shop":        {TLS: trusting, Token: token},
	} {
		t.Run(cause, func(t *testing.T) {
			t.Parallel()
			// Without the check for permanent errors, this patience would outlast the test.
			if o.Patience = time.Hour; o.Controllers == nil {
				o.Controllers = []string{s.controller}
			}
			c := dial(t, o)
			p := c.Producer("payroll", client.ProducerOptions{Patience: time.Hour})
			k := c.Consumer("payroll", client.ConsumerOptions{Group: "g"})
			defer k.Close(s.ctx)
			for _, key := range []string{"", "a", "b"} {
				_, err := p.Send(s.ctx, []byte(key), []byte("hello"))
				must.OK(t, err)
			}
			errs := map[string]error{}
			for _, errs["watch"] = range c.WatchRoutes(s.ctx, client.WatchOptions{Topics: []string{"payroll"}}) {
				break
			}
			_, errs["mutation"] = c.Topics().DeleteTopic(s.ctx, &planev1.DeleteTopicRequest{Name: "payroll"})
			_, errs["consumer"] = k.Next(s.ctx)
			errs["producer"] = p.Close(s.ctx)
			for what, err := range errs {
				// The server refuses a certificate after the request was sent, and its reset may overtake its alert.
				unknown := errors.Is(err, client.ErrOutcomeUnknown) && !strings.HasPrefix(cause, "refuses")
				if err == nil || !strings.Contains(err.Error(), cause) || unknown || s.ctx.Err() != nil {
					t.Errorf("%s: %v", what, err)
				}
			}
			if text := errors.Join(errs["consumer"], errs["producer"]).Error(); strings.Contains(text, "--role") {
				t.Errorf("a role is advised: %s", text)
			}
		})
	}
}

func (s *secured) hiddenTopics(t *testing.T) {
	c := dial(t, client.Options{Controllers: []string{s.controller}, TLS: s.tls("ca.crt", "app")})
	s.sh(false, "naradctl-plane topic create returns-eu --partitions 1; naradctl-plane topic create secret")
	o := client.WatchOptions{Topics: []string{"orders", "returns-eu"}}
	var seen string
	for e, err := range c.WatchRoutes(s.ctx, o) {
		must.OK(t, err)
		for _, change := range e.Changes {
			seen += prototext.Format(change)
		}
		if e.Reset {
			o.After = e.Revision
			s.sh(false, "naradctl-plane topic delete secret --yes; naradctl-plane topic delete returns-eu --yes")
		}
		if strings.Contains(seen, "topic_removed") {
			break
		}
	}
	if !strings.Contains(seen, "orders") || !strings.Contains(seen, s.agent) ||
		strings.Count(seen, "assignment_removed") > 1 || regexp.MustCompile("payroll|secret|parent").MatchString(seen) {
		t.Errorf("the watch showed:\n%s", seen)
	}
	// The removal is not hidden from a watcher that has missed it.
	for e, err := range c.WatchRoutes(s.ctx, o) {
		if err != nil || !e.Reset {
			t.Errorf("the resumed watch began with %v, %v", e, err)
		}
		break
	}
}

func (s *secured) revocation(t *testing.T) {
	c := dial(t, client.Options{
		Controllers: []string{s.controller}, TLS: s.tls("ca.crt", ""), Token: s.read("shop.token"),
	})
	k := c.Consumer("orders", client.ConsumerOptions{Group: "revoked"})
	defer k.Close(s.ctx)
	m, err := k.Next(s.ctx)
	must.OK(t, err)
	s.sh(false, "naradctl-plane cluster access revoke shop")
	for err == nil {
		_, err = k.Next(s.ctx)
	}
	m.Ack()
	for _, err := range []error{err, k.Flush(s.ctx)} {
		if err == nil || !strings.Contains(err.Error(), "token") {
			t.Errorf("got %v", err)
		}
	}
}
