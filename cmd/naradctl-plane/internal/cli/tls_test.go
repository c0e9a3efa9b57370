package cli

import (
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/config"
	"github.com/naradctl/naradctl-plane/test/rig/testca"
)

func flagsOf(f config.TLS) []string {
	return []string{"--tls-cert", f.Cert, "--tls-key", f.Key, "--tls-ca", f.CA}
}

// Three controllers and two agents use TLS for Raft, forwarding, watches, appends between agents, moves and the CLI.
// Requests without a certificate are refused.
func TestMutualTLSBetweenAllParts(t *testing.T) {
	ca := testca.New(t)
	creds := flagsOf(ca.Files(t, 7))
	daemons, addrs := startThree(t, creds)
	all := strings.Join(addrs, ",")
	for _, id := range []string{"node-1", "node-2"} {
		args := []string{"agent", "--node-id", id, "--listen", "127.0.0.1:0", "--data-dir", t.TempDir(),
			"--controllers", all}
		daemons = append(daemons, start(t, append(args, creds...)...))
	}
	with := func(args ...string) []string { return append(append(args, "--addr", all), creds...) }
	eventually(t, "two nodes", func() bool {
		return strings.Count(run(t, "", with("cluster", "members")...).stdout, "alive") == 2
	})
	ok(t, "", with("cluster", "settings", "set", "high_disk_percent=100")...)
	ok(t, "", with("topic", "create", "t", "--partitions", "4")...)
	ok(t, strings.Repeat("x\n", 200), with("produce", "t")...)
	ok(t, "", with("cluster", "decommission", "node-1", "--wait", "--timeout", patience.String())...)
	if n := strings.Count(ok(t, "", with("consume", "t", "-g", "g", "--ack")...), "\tx\n"); n < 200 {
		t.Errorf("consumed %d records, want 200", n)
	}
	if r := run(t, "", "cluster", "members", "--addr", all, "--timeout", "2s"); r.code == codeDone {
		t.Errorf("plain HTTP was answered: %s", r)
	}
	stranger := flagsOf(testca.New(t).Files(t, 8))
	if r := run(t, "", append([]string{"cluster", "members", "--addr", all, "--timeout", "2s"},
		stranger...)...); r.code == codeDone {
		t.Errorf("a certificate of another authority was accepted: %s", r)
	}
	run(t, "", "cluster", "members", "--addr", all, "--tls-cert", "x").is(t, codeUsage)
	for _, d := range daemons {
		d.end(t)
	}
}

// A daemon whose certificate does not name its advertised host refuses to start, and gives a remedy.
func TestCertificateMustNameTheAdvertisedHost(t *testing.T) {
	ca := testca.New(t)
	creds := flagsOf(ca.Files(t, 1))
	for _, daemon := range []string{"agent", "controller"} {
		args := []string{daemon, "--listen", "127.0.0.1:0", "--advertise", "127.0.0.7:7500", "--data-dir", t.TempDir()}
		r := run(t, "", append(args, creds...)...)
		if r.code != codeUsage || !strings.Contains(r.stderr, "does not name 127.0.0.7") ||
			!strings.Contains(r.stderr, "subject alternative names") {
			t.Errorf("%s with another host's certificate: %s", daemon, r)
		}
	}
	stranger := testca.New(t).Files(t, 2)
	stranger.CA = ca.File
	r := run(t, "", append([]string{"agent", "--listen", "127.0.0.1:0", "--data-dir", t.TempDir()},
		flagsOf(stranger)...)...)
	if r.code != codeUsage || !strings.Contains(r.stderr, "would refuse") {
		t.Errorf("a certificate of another authority: %s", r)
	}
}
