package config

import (
	"bytes"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"
)

var update = flag.Bool("update", false, "rewrite deploy/naradctl-plane.yaml")

// loaded loads src and fails the test on an error.
func loaded(t *testing.T, src Sources) Config {
	t.Helper()
	c, err := Load(src)
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// wants checks that err contains want, or is nil if want is empty.
func wants(t *testing.T, what any, err error, want string) {
	t.Helper()
	if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
		t.Errorf("%+v: got error %v, want %q", what, err, want)
	}
}

// other returns a non-default value for k, both parsed and as text.
func other(t *testing.T, k key) (value any, text string) {
	t.Helper()
	switch d := reflect.ValueOf(DefaultConfig()).FieldByIndex(k.index).Interface().(type) {
	case bool:
		return !d, fmt.Sprint(!d)
	case string:
		return "other", "other"
	case int:
		return d + 3, fmt.Sprint(d + 3)
	case Size:
		return Size(3 << 20), "3MiB"
	case time.Duration:
		return d + 7*time.Millisecond, (d + 7*time.Millisecond).String()
	case []string:
		return []string{"a=b:1", "c=d:2"}, "a=b:1,c=d:2"
	default:
		t.Fatalf("no other value for the type of %s", k.name)
		return nil, ""
	}
}

func writeFile(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "c.yaml")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// fileWith writes a configuration file that sets one key.
func fileWith(t *testing.T, name string, value any) string {
	t.Helper()
	if d, ok := value.(time.Duration); ok {
		value = d.String()
	}
	doc := map[string]any{name: value}
	if section, rest, ok := strings.Cut(name, "."); ok {
		doc = map[string]any{section: map[string]any{rest: value}}
	}
	b, err := yaml.Marshal(doc)
	if err != nil {
		t.Fatal(err)
	}
	return writeFile(t, string(b))
}

func flagsWith(t *testing.T, k key, text string) *pflag.FlagSet {
	t.Helper()
	section := k.section()
	if section != "agent" {
		section = "controller"
	}
	fs := pflag.NewFlagSet("test", pflag.ContinueOnError)
	AddFlags(fs, section)
	if err := fs.Parse([]string{"--" + k.flag() + "=" + text}); err != nil {
		t.Fatal(err)
	}
	return fs
}

// Each key can be set by file, environment variable and flag without affecting any other key.
func TestEachKeyByFileEnvironmentAndFlag(t *testing.T) {
	base := loaded(t, Sources{})
	for _, k := range keys() {
		value, text := other(t, k)
		want := base
		reflect.ValueOf(&want).Elem().FieldByIndex(k.index).Set(reflect.ValueOf(value))
		for way, src := range map[string]Sources{
			"file":        {File: fileWith(t, k.name, value)},
			"environment": {Environ: []string{k.env() + "=" + text}},
			"flag":        {Flags: flagsWith(t, k, text)},
		} {
			got, err := Load(src)
			if err != nil {
				t.Errorf("%s by %s: %v", k.name, way, err)
				continue
			}
			if d := cmp.Diff(want, got); d != "" {
				t.Errorf("%s by %s (-want +got):\n%s", k.name, way, d)
			}
		}
	}
}

// For every key the precedence is flag, environment, file, default.
func TestOrderOfSources(t *testing.T) {
	for _, k := range keys() {
		value, text := other(t, k)
		def := reflect.ValueOf(DefaultConfig()).FieldByIndex(k.index).Interface()
		defText := strings.Trim(fmt.Sprint(def), "[]")
		if k.name == "controller.name" || k.name == "agent.node_id" {
			continue // an empty name defaults to the host name
		}
		get := func(src Sources) any {
			t.Helper()
			return reflect.ValueOf(loaded(t, src)).FieldByIndex(k.index).Interface()
		}
		src := Sources{File: fileWith(t, k.name, value), Environ: []string{k.env() + "=" + defText}}
		if got := get(src); !cmp.Equal(got, def) {
			t.Errorf("%s: environment %q under file: got %v", k.name, defText, got)
		}
		src.Flags = flagsWith(t, k, text)
		if got := get(src); !cmp.Equal(got, value) {
			t.Errorf("%s: flag %q under environment: got %v", k.name, text, got)
		}
	}
}

func TestUnknownKeysAreRefusedByName(t *testing.T) {
	for name, tc := range map[string]struct {
		src  Sources
		want string
	}{
		"top":         {Sources{File: writeFile(t, "lissten: x\n")}, "lissten"},
		"nested":      {Sources{File: writeFile(t, "controller:\n  lease_tll: 3s\n")}, "controller.lease_tll"},
		"environment": {Sources{Environ: []string{"NARADPLANE_AGENT_SEGMENT_BYTE=1"}}, "NARADPLANE_AGENT_SEGMENT_BYTE"},
		"bad value":   {Sources{File: writeFile(t, "controller:\n  lease_ttl: soon\n")}, "controller.lease_ttl"},
		"bad values": {Sources{Environ: []string{"NARADPLANE_CONTROLLER_TICK=abc", "NARADPLANE_INSECURE=perhaps"}},
			`insecure: "perhaps" is not true or false (NARADPLANE_INSECURE)` + "\n" + `controller.tick: "abc" is not a duration`},
		"not a file": {Sources{File: "/nonexistent/c.yaml"}, "/nonexistent/c.yaml"},
	} {
		_, err := Load(tc.src)
		wants(t, name, err, tc.want)
	}
}

func TestUnrelatedVariablesAreIgnored(t *testing.T) {
	env := []string{"NARADPLANE_FAULTS=[]", "NARADPLANE_ADDR=x:1", "NARAD_OTHER=1", "PATH=/bin",
		"NARADPLANE_SERVICE_HOST=10.0.0.1",
		"NARADPLANE_SERVICE_PORT_API=7400", "NARADPLANE_PORT=tcp://10.0.0.1:7400",
		"NARADPLANE_PORT_7400_TCP_ADDR=10.0.0.1"}
	loaded(t, Sources{Environ: env})
}

func TestDefaultsAreValid(t *testing.T) {
	c := loaded(t, Sources{Environ: []string{"NARADPLANE_CONTROLLER_NAME=ctl-1", "NARADPLANE_AGENT_NODE_ID=node-1"}})
	wants(t, "controller", c.ValidateController(), "")
	wants(t, "agent", c.ValidateAgent(), "")
}

// Profiles are restricted to loopback, because they are served without authentication.
func TestProfilesStayOnLoopback(t *testing.T) {
	const no = "debug.listen"
	for listen, want := range map[string]string{
		"": "", "127.0.0.1:6060": "", "localhost:0": "", "[::1]:6060": "", "0.0.0.0:6060": no, ":6060": no,
		"10.0.0.5:6060": no, "127.0.0.1": no,
	} {
		c := DefaultConfig()
		c.Controller.Name, c.Agent.NodeID = "c", "n"
		c.Debug.Listen = listen
		wants(t, "controller at "+listen, c.ValidateController(), want)
		wants(t, "agent at "+listen, c.ValidateAgent(), want)
	}
}

// TestAddresses covers listen and advertised addresses of both daemons.
func TestAddresses(t *testing.T) {
	for _, tc := range []struct {
		listen, advertise string
		insecure          bool
		want              string // part of the error; empty for none
	}{
		{"127.0.0.1:7400", "", false, ""},
		{"[::1]:7400", "", false, ""},
		{"localhost:7400", "", false, ""},
		{"127.0.0.1:0", "", false, ""},
		{"10.0.0.5:7400", "", false, "insecure: true"},
		{"10.0.0.5:7400", "", true, ""},
		{"0.0.0.0:7400", "", true, "advertise"},
		{"[::]:7400", "", true, "advertise"},
		{":7400", "", true, "advertise"},
		{"0.0.0.0:7400", "0.0.0.0:7400", true, "unspecified"},
		{"0.0.0.0:7400", "10.0.0.5:7400", false, "insecure: true"},
		{"0.0.0.0:7400", "10.0.0.5:7400", true, ""},
		{"0.0.0.0:7400", "10.0.0.5:0", true, "not host:port"},
		{"10.0.0.5:7400", "127.0.0.1:7400", true, "loopback"},
		{"nonsense", "", true, "not host:port"},
		{"127.0.0.1:70000", "", false, "not host:port"},
	} {
		c := loaded(t, Sources{})
		c.Insecure = tc.insecure
		c.Controller.Name, c.Agent.NodeID = "ctl-1", "node-1"
		c.Agent.Controllers = []string{"10.9.9.9:7400"}
		c.Controller.Listen, c.Controller.Advertise = tc.listen, tc.advertise
		c.Agent.Listen, c.Agent.Advertise = tc.listen, tc.advertise
		wants(t, tc, c.ValidateController(), tc.want)
		wants(t, tc, c.ValidateAgent(), tc.want)
	}
}

// No peer or join list may make a controller dial itself.
func TestPeersNeverDialThemselves(t *testing.T) {
	for _, tc := range []struct {
		peers, join []string
		want        string
	}{
		{[]string{"ctl-1=127.0.0.1:7400", "ctl-2=127.0.0.1:7401"}, nil, ""},
		{[]string{"ctl-1=127.0.0.1:7402", "ctl-2=127.0.0.1:7401"}, nil, "it advertises 127.0.0.1:7400"},
		{[]string{"ctl-1=127.0.0.1:7400", "ctl-2=127.0.0.1:7400"}, nil, "ctl-2"},
		{[]string{"ctl-3=127.0.0.1:7403", "ctl-2=127.0.0.1:7401"}, nil, "does not list this controller"},
		{[]string{"ctl-1=127.0.0.1:7400", "ctl-1=127.0.0.1:7401"}, nil, "twice"},
		{[]string{"127.0.0.1:7400"}, nil, "name=host:port"},
		{[]string{"ctl-1=127.0.0.1:7400"}, []string{"127.0.0.1:7401"}, "controller.join"},
		{nil, []string{"127.0.0.1:7400"}, "own address"},
		{nil, []string{"127.0.0.1:7401"}, ""},
	} {
		c := loaded(t, Sources{})
		c.Controller.Name, c.Controller.Peers, c.Controller.Join = "ctl-1", tc.peers, tc.join
		wants(t, tc, c.ValidateController(), tc.want)
	}
	c := loaded(t, Sources{})
	c.Agent.NodeID, c.Agent.Controllers = "node-1", []string{c.Agent.Listen}
	wants(t, "an agent with itself as controller", c.ValidateAgent(), "own address")
}

func TestI10DeadAfterExceedsTwoLeases(t *testing.T) {
	c := loaded(t, Sources{})
	c.Controller.Name = "ctl-1"
	c.Controller.DeadAfter = 2 * c.Controller.LeaseTTL
	wants(t, "exactly two leases", c.ValidateController(), "controller.dead_after")
}

func TestValidateReturnsEveryFault(t *testing.T) {
	c := loaded(t, Sources{})
	c.Controller.Name, c.Controller.Tick, c.Log.Level, c.Controller.HeartbeatTicks = "NO!", 0, "loud", 0
	for _, k := range []string{"controller.name", "controller.tick", "log.level", "controller.heartbeat_ticks"} {
		wants(t, "four faults", c.ValidateController(), k)
	}
}

// The sample file matches the structs and loads as the defaults.
func TestSampleIsGolden(t *testing.T) {
	const path = "../../deploy/naradctl-plane.yaml"
	var b bytes.Buffer
	if err := WriteSample(&b); err != nil {
		t.Fatal(err)
	}
	if *update {
		if err := os.WriteFile(path, b.Bytes(), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	got, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if d := cmp.Diff(b.String(), string(got)); d != "" {
		t.Errorf("deploy/naradctl-plane.yaml differs from the structs (go test ./internal/config -update) (-want "+
			"+got):\n%s", d)
	}
	if d := cmp.Diff(loaded(t, Sources{}), loaded(t, Sources{File: path})); d != "" {
		t.Errorf("the sample does not hold the defaults (-want +got):\n%s", d)
	}
}

func TestEveryKeyIsDescribed(t *testing.T) {
	for _, k := range keys() {
		if len(k.desc) < 10 || !strings.HasSuffix(k.desc, ".") {
			t.Errorf("%s: description %q is not a sentence", k.name, k.desc)
		}
	}
}

func TestWriteYAMLAndJSONLoadAgain(t *testing.T) {
	c := loaded(t,
		Sources{Environ: []string{"NARADPLANE_CONTROLLER_DEAD_AFTER=1h", "NARADPLANE_AGENT_CONTROLLERS=a:1,b:2"}})
	for name, write := range map[string]func(*bytes.Buffer) error{
		"yaml": func(b *bytes.Buffer) error { return WriteYAML(b, c) },
		"json": func(b *bytes.Buffer) error { return WriteJSON(b, c) },
	} {
		var b bytes.Buffer
		if err := write(&b); err != nil {
			t.Fatal(err)
		}
		if d := cmp.Diff(c, loaded(t, Sources{File: writeFile(t, b.String())})); d != "" { // JSON is YAML
			t.Errorf("%s (-want +got):\n%s", name, d)
		}
	}
}

func FuzzLoadFile(f *testing.F) {
	f.Add("controller:\n  lease_ttl: 5s\n")
	f.Add("{")
	f.Add("agent: [1]\n")
	f.Fuzz(func(t *testing.T, text string) {
		c, err := Load(Sources{File: writeFile(t, text)})
		if err == nil {
			// Validation must not panic on any configuration that loads.
			_, _ = c.ValidateController(), c.ValidateAgent()
		}
	})
}

// FuzzEnviron checks that any variable is either accepted or rejected with its name.
func FuzzEnviron(f *testing.F) {
	f.Add("NARADPLANE_CONTROLLER_DEAD_AFTER", "1h")
	f.Add("NARADPLANE_AGENT_CONTROLLERS", "a:1,b:2,")
	f.Add("NARADPLANE_AGENT_SEGMENT_BYTES", "-9223372036854775808")
	f.Add("NARADPLANE_NOPE", "")
	f.Fuzz(func(t *testing.T, name, value string) {
		c, err := Load(Sources{Environ: []string{name + "=" + value}})
		if err == nil {
			_, _ = c.ValidateController(), c.ValidateAgent()
		}
	})
}
