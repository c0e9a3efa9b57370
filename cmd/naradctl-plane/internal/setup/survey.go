package setup

import (
	"cmp"
	"context"
	"crypto/x509"
	_ "embed"
	"encoding/base64"
	"encoding/pem"
	"fmt"
	"net/netip"
	"strconv"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/naradctl/naradctl-plane/cmd/naradctl-plane/internal/setup/plan"
	"github.com/naradctl/naradctl-plane/docs"
)

const (
	// writtenFile lists the checksum of everything that setup has written on a host. Any other content is an edit.
	writtenFile = "/etc/naradctl-plane/setup.sums"
	// pendingDir has a file for each daemon that must be restarted, and one while the certificate is being replaced.
	pendingDir = "/etc/naradctl-plane/setup.pending"
)

//go:embed survey.sh
var surveyScript string

// host is a host's facts and its connection.
type host struct {
	*plan.Host
	*remote
	// authorities holds the certificates in the host's CA file. chain holds the contents of the host's certificate
	// file.
	authorities, chain []*x509.Certificate
}

// survey gathers the facts about a host, except its Trust and Routes.
func (h *host) survey(ctx context.Context, timeout time.Duration) error {
	files := plan.ManagedFiles()
	// The errors can be ignored: the files are embedded, and readInput has already read them.
	recipes, _ := packaged.ReadDir("recipes")
	for _, recipe := range recipes {
		files = append(files, plan.RecipesDir+recipe.Name())
	}
	pages, _ := readFiles(docs.Pages, ".")
	for name := range pages {
		files = append(files, plan.ManualDir+name)
	}
	script := sh("files=%s written=%s pending=%s\n", strings.Join(files, " "), writtenFile, pendingDir)
	before := time.Now()
	text, err := h.run(ctx, timeout, script+"exec 2>/dev/null\n"+surveyScript, nil)
	if err != nil {
		return err
	}
	h.Host = &plan.Host{SSH: h.destination, SSHName: h.hostname}
	return h.parse(text, before, time.Now())
}

// parse sets the host's facts from the output of survey.sh. before and after are the workstation's times around the
// script's run, from which parse derives the clock skew.
func (h *host) parse(text string, before, after time.Time) error {
	facts := map[string][]string{}
	for line := range strings.Lines(text) {
		key, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), " ")
		facts[key] = append(facts[key], value)
	}
	one := func(key string) string { return cmp.Or(facts[key]...) }
	content := func(key string) []byte {
		data, _ := base64.StdEncoding.DecodeString(one(key)) // a damaged file counts as missing
		return data
	}
	h.Sudo, h.Machine, h.Hostname, h.Missing = one("sudo") != "", one("machine"), one("hostname"), facts["missing"]
	h.Platform = strings.NewReplacer(" ", "/", "x86_64", "amd64", "aarch64", "arm64").
		Replace(strings.ToLower(one("system")))
	h.IPs, h.Package = facts["ip"], one("package")
	for _, text := range facts["network"] {
		if network, err := netip.ParsePrefix(text); err == nil {
			h.Networks = append(h.Networks, network)
		}
	}
	for _, hex := range facts["listening"] {
		if port, err := strconv.ParseUint(hex, 16, 16); err == nil {
			h.Listening = append(h.Listening, fmt.Sprint(port))
		}
	}
	seconds, _ := strconv.ParseInt(one("time"), 10, 64) // the checks refuse 0 for both numbers
	kibibytes, _ := strconv.ParseInt(one("free"), 10, 64)
	clock := time.Unix(seconds, 0)
	h.Skew, h.FreeBytes = max(before.Sub(clock), clock.Sub(after), 0), kibibytes<<10
	h.Installed.Sum, _, _ = strings.Cut(one("binary"), " ")
	h.Installed.Version = versionIn(one("version"))
	h.Files = map[string]plan.File{}
	for _, line := range facts["file"] {
		if f := strings.Fields(line); len(f) == 3 {
			h.Files[f[0]] = plan.File{Sum: f[1], Edited: f[2] == "edited"}
		}
	}
	h.authorities = certificates(content("tls/ca.crt"))
	h.chain, h.Removal = certificates(content("tls/host.crt")), plan.Removal(one("removal"))
	if chain := h.chain; len(chain) > 0 && one("key") != "" {
		h.Certificate = plan.Certificate{Hosts: chain[0].DNSNames, Expires: chain[0].NotAfter}
		for _, ip := range chain[0].IPAddresses {
			h.Certificate.Hosts = append(h.Certificate.Hosts, ip.String())
		}
	}
	h.Daemons = map[plan.Daemon]plan.State{}
	for _, d := range plan.Daemons {
		key := string(d)
		config, err := parseConfig(content(key+".yaml"), d)
		if err != nil {
			return fmt.Errorf("fix %s: %w", d.ConfigFile(), err)
		}
		h.Daemons[d] = plan.State{
			Config: config, DataDir: one(key + ".dir"), HasData: one(key+".data") != "",
			Running: one(key+".running") != "", Stale: one(key+".stale") != "",
			PredatesCA: one(key+".predates") != "",
		}
	}
	return nil
}

// versionIn returns the version in the output of "naradctl-plane version".
func versionIn(text string) string {
	return strings.TrimPrefix(strings.TrimSpace(text), "naradctl-plane ")
}

// certificates returns the valid certificates in a PEM file.
func certificates(data []byte) (all []*x509.Certificate) {
	for block, rest := pem.Decode(data); block != nil; block, rest = pem.Decode(rest) {
		if cert, err := x509.ParseCertificate(block.Bytes); err == nil {
			all = append(all, cert)
		}
	}
	return all
}

// list is a YAML sequence or a comma-separated string, as in the daemons' configuration.
type list []string

func (l *list) UnmarshalYAML(node *yaml.Node) error {
	if node.Kind != yaml.ScalarNode {
		return node.Decode((*[]string)(l))
	}
	*l = strings.FieldsFunc(node.Value, func(r rune) bool { return r == ',' || r == ' ' })
	return nil
}

// parseConfig reads the keys that the plan depends on. Unlike config.Load, it accepts the keys of any version, and
// takes no defaults from the workstation.
func parseConfig(data []byte, d plan.Daemon) (plan.Config, error) {
	type section struct {
		Name, Advertise, Voter string
		NodeID                 string `yaml:"node_id"`
		StoresDir              string `yaml:"stores_dir"`
		Peers, Join, Stores    list
	}
	var file struct{ Controller, Agent section }
	err := yaml.Unmarshal(data, &file)
	s := file.Controller
	if d == plan.Agent {
		s = file.Agent
	}
	return plan.Config{
		Name: cmp.Or(s.NodeID, s.Name), Advertise: s.Advertise, Voter: s.Voter,
		Peers: s.Peers, Join: s.Join, Stores: s.Stores, StoresDir: s.StoresDir,
	}, err
}
