package config

import (
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	xunicode "golang.org/x/text/encoding/unicode"
)

const clean = `# Größe
agent:
  node_id: node-1
  controllers: [127.0.0.1:7400, 127.0.0.2:7400]
  segment_bytes: 1.5MiB
  heartbeat_interval: 1.5s
  capacity_weight: 3
  follow_controllers: false
`

// encoded is text in UTF-16 with a byte-order mark, as Windows saves it.
func encoded(t *testing.T, order xunicode.Endianness, text string) string {
	t.Helper()
	out, err := xunicode.UTF16(order, xunicode.UseBOM).NewEncoder().String(text)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// A file has the same meaning in any encoding, line ending and YAML notation.
func TestAFileMeansTheSameHoweverItIsSaved(t *testing.T) {
	want := loaded(t, Sources{File: writeFile(t, clean)})
	replaced := func(old, text string) string {
		if !strings.Contains(clean, old) {
			t.Fatalf("%q is not in the clean file", old)
		}
		return strings.Replace(clean, old, text, 1)
	}
	for name, text := range map[string]string{
		"byte-order mark":     "\ufeff" + clean,
		"UTF-16, little end":  encoded(t, xunicode.LittleEndian, clean),
		"UTF-16, big end":     encoded(t, xunicode.BigEndian, clean),
		"Windows line ends":   strings.ReplaceAll(clean, "\n", "\r\n"),
		"spaces at the end":   strings.ReplaceAll(clean, "\n", "  \n"),
		"another case":        replaced("agent:", "Agent:"),
		"dots":                "agent.node_id: node-1\n" + replaced("  node_id: node-1\n", ""),
		"a list in one text":  replaced("[127.0.0.1:7400, 127.0.0.2:7400]", "127.0.0.1:7400, 127.0.0.2:7400,"),
		"a text in a list":    replaced("[127.0.0.1:7400, 127.0.0.2:7400]", `["127.0.0.1:7400 ,127.0.0.2:7400"]`),
		"numbers as texts":    replaced("capacity_weight: 3", "capacity_weight: '3'"),
		"an odd space":        replaced("node-1", "node-1\u00a0"),
		"space before a unit": replaced("1.5MiB", "1.5 MiB"),
		"bytes":               replaced("1.5MiB", "1_572_864"),
		"grouped bytes":       replaced("1.5MiB", "1,572,864"),
		"a duration's space":  replaced("1.5s", "1.5 s"),
		"nanoseconds":         replaced("1.5s", "1500000000"),
		"YAML's no":           replaced("false", "No"),
		"a merged mapping":    replaced("  capacity_weight: 3\n", "  <<: {capacity_weight: 3, node_id: other}\n"),
		"an empty document":   clean + "---\n",
		"capitals":            replaced("agent:", "log: {level: INFO, format: Json}\nagent:"),
	} {
		got, err := Load(Sources{File: writeFile(t, text)})
		if err != nil {
			t.Errorf("%s: %v", name, err)
		} else if d := cmp.Diff(want, got); d != "" {
			t.Errorf("%s (-want +got):\n%s", name, d)
		}
	}
}

// An ambiguous value is rejected with its key, value, location and a suggestion.
func TestAmbiguousValuesAreRefused(t *testing.T) {
	for text, want := range map[string]string{
		"agent: {segment_bytes: '1,5GiB'}":        `agent.segment_bytes: "1,5GiB" is not a size: the comma may separate thousands or decimals; write 1.5GiB or 15GiB (FILE, line 1)`,
		"agent: {min_disk_free: 0.5}":             "a fraction needs a unit",
		"agent:\n  zone: a\n  Zone: b":            "FILE, line 3: agent.zone is already set in line 2",
		"agent: {zone: a}\nAgent: {zone: b}":      "line 2: agent is already set in line 1",
		"agent: {zone: a}\nagent.zone: b":         "line 2: agent.zone is already set in line 1",
		"agent: {node_id: 012}":                   `012 without quotes is 10 to YAML: write "012", or "10" if that is meant`,
		"agent: {node_id: 12e3}":                  `write "12e3", or "12000"`,
		"agent: {zone: 1.10}":                     `write "1.10", or "1.1"`,
		"agent: {capacity_weight: 010}":           `write "010", or "8"`,
		"agent: {capacity_weight: 2.5}":           `agent.capacity_weight: "2.5" is not a whole number`,
		"agent: {zone: a}\n---\nagent: {zone: b}": "a second document",
		"agent: {zone: “rack”}":                   "literal quotes: write rack",
		"agent: {heartbeat_interval: 2}": "it has no unit; " +
			"write 2s for seconds or 2ms for milliseconds",
		"agent: {heartbeat_interval: '1,5s'}": "write 1.5s",
		"agent: {heartbeat_interval: 1 min}":  "write 1m",
		"agent: {controllers: 'a:1 b:2'}":     "separate the elements by commas: a:1,b:2",
		"agent: {listen: {host: a}}":          "agent.listen: must be a value",
		"agent: {listen: ['a:1', 'b:1']}":     "agent.listen: must be one value, not a list",
		"agent: {controllers: [{a: b}]}":      "agent.controllers: must be a list of single values",
		"agent:\n\tzone: a":                   "line 2 is indented with a tab",
		"agent:\n  zone:\u00a0a\n  listen: b": "line 2 has a non-ASCII space",
		"```yaml\nagent: {}\n```":             "line 1 is a Markdown code fence",
		"# caf\xe9\nagent: {zone: a}": "is not in UTF-8: " +
			"check the non-ASCII characters in line 1",
		"a\x00g\x00e\x00n\x00t\x00:\x00": "save it as UTF-8",
		"agnet: {zone: a}":               "line 1: unknown key agnet; did you mean agent?",
		"agent: {zonne: a}":              "unknown key agent.zonne; did you mean agent.zone?",
		"agent: {lease_ttl: 10s}": "unknown key agent.lease_ttl; " +
			"did you mean controller.lease_ttl?",
		"zone: a":             "unknown key zone; did you mean agent.zone?",
		"just words":          "the file must hold keys",
		"agent: [a]":          "agent must hold keys",
		"agent: &a\n  <<: *a": "nested too deeply",
		"agent: {zonne: a, capacity_weight: x, listen: []}": "agent.capacity_weight: \"x\" is not a whole number",
	} {
		file := writeFile(t, text)
		_, err := Load(Sources{File: file})
		wants(t, text, err, strings.ReplaceAll(want, "FILE", file))
	}
}

// Valid but surprising input produces a warning.
func TestSurprisingInputWarns(t *testing.T) {
	inFile := func(text string) string { return writeFile(t, "agent:\n  data_dir: "+text+"\n") }
	for name, tc := range map[string]struct {
		file string
		env  string
		want string
	}{
		"a variable over the file": {inFile("/data"), "NARADPLANE_AGENT_DATA_DIR=/var",
			"agent.data_dir is /var, by the variable NARADPLANE_AGENT_DATA_DIR; /data"},
		"alike":                   {inFile("/data"), "NARADPLANE_AGENT_DATA_DIR=/data", ""},
		"the default in the file": {inFile("naradplane-data/agent"), "NARADPLANE_AGENT_DATA_DIR=/var", ""},
		"no value":                {inFile(""), "", "agent.data_dir has no value"},
		"another prefix": {"", "NARAD_AGENT_ZONE=a",
			"NARAD_AGENT_ZONE is not read; did you mean NARADPLANE_AGENT_ZONE?"},
		"lower case":        {"", "naradplane_agent_zone=a", "did you mean NARADPLANE_AGENT_ZONE?"},
		"another program's": {"", "NARAD_HOME=/x", ""},
	} {
		var notices []string
		_, err := Load(Sources{File: tc.file, Environ: []string{tc.env}, Notice: func(text string) {
			notices = append(notices, text)
		}})
		got := strings.Join(notices, "\n")
		if err != nil || !strings.Contains(got, tc.want) || (got != "") != (tc.want != "") {
			t.Errorf("%s: got %q, %v; want %q", name, got, err, tc.want)
		}
	}
}

// Each rejected address comes with a suggestion.
func TestAddressesAsTheyAreTyped(t *testing.T) {
	for text, want := range map[string]string{
		"10.0.0.1:7400": "", "[fe80::1%eth0]:7400": "", "ctl_1.example:7400": "", "rack.12:7400": "",
		"0.0.0.0:7400":            "",
		"http://10.0.0.1:7400/v1": "write 10.0.0.1:7400", "10.0.0.1": "write 10.0.0.1:7400",
		"ctl-1":    "write ctl-1:7400",
		"::1:7400": "write [::1]:7400", "::1": "write [::1]:7400", "2001:db8::7": "write [2001:db8::7]:7400",
		"10.0.0.300:7400": "is not host:port, such as", ":7400": "it cannot be dialed",
		"10.0.0.1:0": "it cannot be dialed", "10.0.0.1:http": "not host:port", "a:1;b:2": "not host:port",
		"": "not host:port",
	} {
		wants(t, text, CheckController(text), want)
	}
}

// Names and paths are validated when a daemon starts.
func TestNamesAndPathsAsTheyAreTyped(t *testing.T) {
	for env, want := range map[string]string{
		"NARADPLANE_AGENT_NODE_ID=Node 1":                  "write node-1",
		"NARADPLANE_AGENT_DATA_DIR=~/narad":                "or ./~/narad for a file of that name",
		"NARADPLANE_AGENT_DATA_DIR=$HOME/narad":            "write the whole path",
		"NARADPLANE_TLS_CA=~/ca.pem":                       "tls.ca: \"~/ca.pem\" is not expanded",
		"NARADPLANE_AGENT_CONTROLLERS=http://10.0.0.1":     `agent.controllers: "http://10.0.0.1" is not host:port: write 10.0.0.1:7400`,
		"NARADPLANE_AGENT_CONTROLLERS=0.0.0.0:7400":        "which cannot be dialed",
		"NARADPLANE_AGENT_LISTEN=127.0.0.1":                "write 127.0.0.1:7500",
		"NARADPLANE_AGENT_DATA_DIR=" + `"/var/lib/x"`:      "write /var/lib/x",
		"NARADPLANE_AGENT_HEARTBEAT_INTERVAL=":             "is empty: write a duration",
		"NARADPLANE_AGENT_ZONNE=a":                         "did you mean NARADPLANE_AGENT_ZONE?",
		"NARADPLANE_AGENT_SEGMENT_BYTES=1,5MiB":            "write 1.5MiB or 15MiB (NARADPLANE_AGENT_SEGMENT_BYTES)",
		"NARADPLANE_AGENT_CONTROLLERS=10.0.0.1:7400, ::1":  "write [::1]:7400",
		"NARADPLANE_AGENT_CONTROLLERS=10.0.0.1:7400, b:1,": "",
	} {
		c, err := Load(Sources{Environ: []string{env}})
		if err == nil {
			err = c.ValidateAgent()
		}
		wants(t, env, err, want)
	}
	c := DefaultConfig()
	c.Controller.Name, c.Controller.Peers = "ctl-1", []string{"ctl-1 = 127.0.0.1:7400", "Ctl_2=127.0.0.1:7401"}
	wants(t, "a peer's name", c.ValidateController(), "write ctl-2")
}

func TestDurationsAsTheyAreTyped(t *testing.T) {
	for text, want := range map[string]time.Duration{
		"50 ms": 50 * time.Millisecond, "1h30m": 90 * time.Minute, "2m0s": 2 * time.Minute, "0": 0,
		"0.050s": 50 * time.Millisecond,
	} {
		if d, err := ParseDuration(text); err != nil || d != want {
			t.Errorf("%q: got %s, %v", text, d, err)
		}
	}
	for text, want := range map[string]string{
		"7 days": "write 168h", "2 weeks": "write 336h", "10": "write 10s", "soon": "such as 250ms",
		"5 Sec": "write 5s", "99999999w": "too long",
	} {
		_, err := ParseDuration(text)
		wants(t, text, err, want)
	}
}
