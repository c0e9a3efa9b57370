package cli

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/config"
	"github.com/naradctl/naradctl-plane/internal/rpc/access"
	"github.com/naradctl/naradctl-plane/internal/rpc/mtls"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/test/rig/need"
	"github.com/naradctl/naradctl-plane/test/rig/testca"
)

// TestEveryCallIsGuarded makes every call with each kind of credentials at every controller of a secured cluster. A
// call must be refused exactly if its declared access requires it.
func TestEveryCallIsGuarded(t *testing.T) {
	need.Slow(t)
	ca := testca.New(t)
	person := func(name string) config.TLS {
		return ca.Files(t, 9, func(c *x509.Certificate) { c.Subject, c.IPAddresses = pkix.Name{CommonName: name}, nil })
	}
	daemon := flagsOf(ca.Files(t, 7))
	agent := ca.Files(t, 8, func(c *x509.Certificate) { c.IPAddresses = []net.IP{net.IPv4(127, 0, 0, 2)} })
	daemons, addrs := startThree(t, daemon)
	all := strings.Join(addrs, ",")
	at := strings.Replace(unusedAddress(t), "127.0.0.1", "127.0.0.2", 1)
	node := start(t, append([]string{"agent", "--node-id", "node-1", "--listen", at, "--data-dir", t.TempDir(),
		"--controllers", all}, flagsOf(agent)...)...)
	for _, p := range append(daemons, node) {
		t.Cleanup(func() { p.end(t) })
	}
	as := func(f config.TLS, args ...string) []string { return append(append(args, "--addr", all), flagsOf(f)...) }
	root := config.TLS{Cert: daemon[1], Key: daemon[3], CA: ca.File}
	eventually(t, "the node has joined", func() bool {
		return strings.Contains(run(t, "", as(root, "cluster", "members")...).stdout, "alive")
	})

	alice, oscar, vera, carl := person("alice"), person("oscar"), person("vera"), person("carl")
	run(t, "", as(vera, "cluster", "access", "enforce", "on")...).is(t, codeRefused, "lock you out")
	ok(t, "", as(root, "cluster", "settings", "set", "high_disk_percent=100")...)
	ok(t, "", as(root, "topic", "create", "orders")...)
	eventually(t, "all controllers have said that they know grants", func() bool {
		return run(t, "", as(root, "cluster", "access", "grant", "alice", "--role", "admin")...).code == codeDone
	})
	ok(t, "", as(alice, "cluster", "access", "grant", "oscar", "--role", "operator")...)
	ok(t, "", as(alice, "cluster", "access", "grant", "vera", "--role", "viewer")...)
	ok(t, "", as(alice, "cluster", "access", "grant", "carl", "--consume", "orders", "--produce", "returns-*")...)
	token := strings.TrimSpace(ok(t, "",
		as(alice, "cluster", "access", "grant", "ci", "--role", "viewer", "--token", "--until", "1h")...))
	ok(t, "", as(alice, "cluster", "access", "enforce", "on")...)

	const (
		viewer   = planev1.Access_ACCESS_VIEWER
		operator = planev1.Access_ACCESS_OPERATOR
		admin    = planev1.Access_ACCESS_ADMIN
		agents   = planev1.Access_ACCESS_NODE
		produce  = planev1.Access_ACCESS_PRODUCE
		consume  = planev1.Access_ACCESS_CONSUME
	)
	callers := []struct {
		name  string
		files config.TLS
		token string
		may   []planev1.Access
	}{
		{"an administrator", alice, "", []planev1.Access{viewer, operator, admin, produce, consume}},
		{"an operator", oscar, "", []planev1.Access{viewer, operator}},
		{"a viewer", vera, "", []planev1.Access{viewer}},
		{"a client of topics", carl, "", []planev1.Access{produce, consume}},
		{"a stranger with a certificate", person("mallory"), "", nil},
		{"an agent", agent, "", []planev1.Access{viewer, agents, consume}},
		{"a controller", root, "", []planev1.Access{viewer, operator, admin, agents, produce, consume}},
		{"a viewer's token", config.TLS{CA: ca.File}, token, []planev1.Access{viewer}},
		{"a wrong token", config.TLS{CA: ca.File}, token + "x", nil},
		{"nobody", config.TLS{CA: ca.File}, "", nil},
	}
	eventually(t, "the agent has heard of it", func() bool {
		return strings.Contains(run(t, "x\n",
			append([]string{"produce", "orders", "--agent", at}, flagsOf(vera)...)...).stderr, "vera")
	})
	for _, c := range callers {
		creds, err := mtls.Load(c.files)
		must.OK(t, err)
		client := &http.Client{Transport: &http.Transport{TLSClientConfig: creds.Client()}}
		defer client.CloseIdleConnections()
		for _, m := range access.Methods() {
			to := addrs
			if strings.HasPrefix(string(m.FullName()), "naradnode.") {
				to = []string{at}
			}
			need, may := access.Need(m), false
			for _, n := range c.may {
				may = may || n == need
			}
			// Skip FillTopic for agents, which forward it with topic IDs, and a permitted EnforceAccess, which would
			// turn access control off.
			if c.name == "an agent" && m.Name() == "FillTopic" || may && m.Name() == "EnforceAccess" {
				continue
			}
			for _, address := range to {
				if refused := refuses(t, client, address, string(m.Parent().FullName())+"/"+string(m.Name()),
					m.IsStreamingServer(), c.token); refused == may {
					t.Errorf("%s calls %s, which needs %s, at %s: refused %t",
						c.name, m.FullName(), need, address, refused)
				}
			}
		}
	}

	// Check topic grants, and that an agent cannot act for another node.
	run(t, "x\n", append([]string{"produce", "orders", "--agent", at}, flagsOf(carl)...)...).is(t, codeRefused,
		"--produce orders")
	ok(t, "", append([]string{"consume", "orders", "--group", "g", "--agent", at}, flagsOf(carl)...)...)
	ok(t, "", as(carl, "consume", "orders", "--group", "g")...)
	run(t, "", as(carl, "consume", "payroll", "--group", "g")...).is(t, codeRefused, "--consume payroll")
	run(t, "", as(carl, "produce", "payroll", "x")...).is(t, codeRefused, "--produce payroll")
	run(t, "", as(carl, "topic", "update", "orders", "--partitions", "9", "--yes")...).is(t, codeRefused,
		"--role operator")
	creds, err := mtls.Load(agent)
	must.OK(t, err)
	body := `{"nodeId":"node-2","storeId":"s","incarnation":"1","address":"127.0.0.1:7000"}`
	client := &http.Client{Transport: &http.Transport{TLSClientConfig: creds.Client()}}
	defer client.CloseIdleConnections()
	resp, err := client.Post("https://"+addrs[0]+"/naradplane.v1.NodeService/RegisterNode", "application/json",
		strings.NewReader(body))
	must.OK(t, err)
	if text, _ := io.ReadAll(resp.Body); resp.Body.Close() != nil ||
		!bytes.Contains(text, []byte("only act for its own node")) {
		t.Errorf("an agent registers a node of another host: %s", text)
	}

	// A revocation takes effect immediately. The CLI reads the token from a file.
	file := filepath.Join(t.TempDir(), "token")
	must.OK(t, os.WriteFile(file, []byte(token+"\n"), 0o600))
	ci := []string{"cluster", "members", "--addr", all, "--tls-ca", ca.File, "--token-file", file}
	ok(t, "", ci...)
	ok(t, "", as(alice, "cluster", "access", "revoke", "ci")...)
	eventually(t, "the revoked token is refused everywhere", func() bool {
		for _, address := range addrs {
			if run(t, "", "cluster", "members", "--addr", address, "--tls-ca", ca.File,
				"--token-file", file).code == codeDone {
				return false
			}
		}
		return true
	})
	if events := ok(t, "", as(alice, "cluster", "events")...); !strings.Contains(events, "alice") ||
		!strings.Contains(events, "access changed") {
		t.Errorf("nobody can see who granted what:\n%s", events)
	}
	ok(t, "", as(alice, "cluster", "access", "enforce", "off")...)
	eventually(t, "everybody is let in again", func() bool {
		return run(t, "", as(person("mallory"), "cluster", "members")...).code == codeDone
	})
}

// refuses makes a call with an empty request and reports whether access was denied.
func refuses(t *testing.T, client *http.Client, address, procedure string, stream bool, token string) bool {
	t.Helper()
	kind, body := "application/json", []byte("{}")
	if stream {
		kind, body = "application/connect+json", []byte{0, 0, 0, 0, 2, '{', '}'}
	}
	ctx := t.Context()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "https://"+address+"/"+procedure,
		bytes.NewReader(body))
	must.OK(t, err)
	req.Header.Set("Content-Type", kind)
	if token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
	resp, err := client.Do(req)
	if err != nil {
		if _, handshake := err.(interface{ Timeout() bool }); handshake && strings.Contains(err.Error(),
			tls.AlertError(116).Error()) {
			return true // without any token grant, the handshake requires a certificate
		}
		t.Fatalf("%s at %s: %v", procedure, address, err)
	}
	defer resp.Body.Close()
	text := make([]byte, 4096)
	n, _ := io.ReadAtLeast(resp.Body, text, 1)
	return resp.StatusCode == http.StatusForbidden || bytes.Contains(text[:n], []byte("permission_denied"))
}
