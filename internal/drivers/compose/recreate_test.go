package compose

import (
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"go.yaml.in/yaml/v3"

	"github.com/naradctl/naradctl-plane/internal/drivers/compose/engine"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// decode reads an engine's answer, written as YAML.
func decode[T any](t *testing.T, text string) (out T) {
	t.Helper()
	var tree any
	must.OK(t, yaml.Unmarshal([]byte(text), &tree))
	must.OK(t, json.Unmarshal(must.Get(json.Marshal(tree)), &out))
	return out
}

func TestWhateverTheEngineReportsMustBeExplained(t *testing.T) {
	const inNet = "NetworkSettings: {Networks: {net: {}}}"
	for _, test := range []struct{ reported, declared, want string }{
		{"Config: {Env: [OF_IMAGE=1, PASSED]}", "environment: {PASSED: null}", ""},
		{"Config: {Env: [KEY=hunter2]}", "", "another value of KEY"},
		{"Config: {Env: [OF_IMAGE=hunter2]}", "", "another value of OF_IMAGE"},
		{"Config: {Cmd: [hunter2]}", "", "another command"},
		{"Image: older", "", "another image"},
		{"Image: forgotten", "", "another image"},
		{"Mounts: [{Type: bind, Source: /a, Destination: /v}]", "", "has /a at /v, which"},
		{"Mounts: [{Type: bind, Source: /a, Destination: /v}]", "volumes_from: [b]", ""},
		{
			"Mounts: [{Type: bind, Source: /a, Destination: /v}]",
			"volumes: [{type: bind, source: /a, target: /v}]", "another access mode",
		},
		{
			"Mounts: [{Type: volume, Name: x, Destination: /v}]",
			"volumes: [{type: volume, source: v, target: /v}]", "has x at /v",
		},
		{"Mounts: [{Type: bind, Source: /pw, Destination: /run/secrets/file}]", "secrets: [{source: file}]", ""},
		{"Mounts: [{Type: bind, Source: /x, Destination: /run/secrets/file}]", "secrets: [{source: file}]", "say /pw"},
		{"HostConfig: {PortBindings: {80/tcp: [{HostPort: '81'}]}}", "", "published port, 81"},
		{
			"HostConfig: {PortBindings: {80/tcp: [{HostIp: 127.0.0.1, HostPort: '81'}]}}",
			"ports: [{target: 80, published: '81', protocol: tcp}]", "another port than 81",
		},
		{"HostConfig: {PortBindings: {80/: [{HostPort: '81'}]}}", "ports: [{target: 80, published: '81'}]", ""},
		{"HostConfig: {PortBindings: {80/tcp: [{HostPort: '81'}]}}", "ports: [{target: 80, published: '81'}]", ""},
		{
			"Mounts: [{Type: bind, Source: /a, Destination: /v, RW: true}]",
			"volumes: [{type: bind, source: /a, target: /v/}]", "",
		},
		{"Mounts: [{Type: image, Name: i, Destination: /v}]", "volumes: [{type: image, source: i, target: /v}]", ""},
		{inNet, "networks: {n: null}", ""},
		{inNet, "", "is in the network net"},
		{inNet, "networks: {n: {ipv4_address: 10.1.0.2}}", "another address"},
		{inNet, "networks: {n: {ipv6_address: 'fd00::2'}}", "another address"},
		{inNet, "networks: {n: {aliases: [db]}}", "other aliases"},
		{"NetworkSettings: {Networks: {net: {Aliases: [a, db]}}}", "networks: {n: {aliases: [db]}}", ""},
		{"HostConfig: {NetworkMode: host}", "network_mode: bridge", "another network mode"},
		{"HostConfig: {NetworkMode: 'container:1f'}", "network_mode: 'service:b'", ""},
		{"HostConfig: {NetworkMode: host}, NetworkSettings: {Networks: {host: {}}}", "network_mode: host", ""},
		{"HostConfig: {NetworkMode: bridge}, " + inNet, "network_mode: bridge", "is in the network net"},
		{"", "networks: {n: null}", "is not in the network net"},
		{"", "secrets: [{source: set, target: /f}]", ""},
		{"", "secrets: [{source: unset, target: /f}]", "from the variable UNSET, which is not set"},
		{"", "configs: [{source: f}]", "other content in /f"},
	} {
		c := runningContainer("a")
		c.Container = decode[engine.Container](t, "{"+test.reported+"}")
		if c.State.Running = true; c.Image == "" {
			c.Image = "i"
		}
		s := &survey{project: emptyProject(t, c), variables: map[string]string{"SET": "hunter2"}}
		s.injected = map[containerFile]string{{c.id(), "/f"}: "hunter2"}
		s.images = decode[map[string]engine.Image](t, `{
  i: {Id: i, RootFS: {Layers: [l]}, Config: {Env: [OF_IMAGE=1]}},
  older: {Id: older, RootFS: {Layers: [l]}, Config: {Env: [OF_IMAGE=0]}}}`)
		s.config = configOf(t, "", `{services: {a: {image: i, `+test.declared+`}},
  volumes: {v: {name: p_v}}, networks: {n: {name: net}}, configs: {f: {content: "password="}},
  secrets: {file: {file: /pw}, set: {environment: SET}, unset: {environment: UNSET}}}`)
		got := s.difference(c, s.config.Services["a"])
		if !strings.Contains(got, test.want) || test.want == "" && got != "" || strings.Contains(got, "hunter2") {
			t.Errorf("%s with %s: got %q, want %q", test.reported, test.declared, got, test.want)
		}
	}
}

func TestImagesOfHooksAndMountsAreNeededToo(t *testing.T) {
	s := &survey{services: []string{"a"}, images: map[string]engine.Image{"own": {}, "hook": {}, "mounted": {}}}
	s.config = configOf(t, "", `services: {a: {image: own, pre_start: [{image: hook}, {command: [x]}, {image: pruned}],
  volumes: [{type: image, source: mounted, target: /v}]}}`)
	s.checkImages()
	var refs []string
	for _, needed := range s.spec.Images {
		refs = append(refs, needed.Ref)
	}
	if !slices.Equal(refs, []string{"own", "hook", "mounted"}) {
		t.Errorf("the destination needs %q", refs)
	}
	if len(s.plan.Blockers) != 1 || !strings.Contains(s.plan.Blockers[0], "image pruned of service a is missing") {
		t.Errorf("blockers: %q", s.plan.Blockers)
	}
}

func TestProxiesOfTheDockerClientBlockUntilTheyAreDeclared(t *testing.T) {
	for declared, want := range map[string]string{
		"":                                       `has HTTP_PROXY, http_proxy from "proxies"`,
		"HTTP_PROXY: hunter2":                    `has http_proxy from "proxies"`,
		"HTTP_PROXY: hunter2, http_proxy: other": "another value of http_proxy",
		"HTTP_PROXY: hunter2, http_proxy: hunter2": "",
	} {
		c := runningContainer("a")
		c.Config.Env = []string{"HTTP_PROXY=hunter2", "http_proxy=hunter2"}
		s := &survey{project: emptyProject(t, c)}
		s.config = configOf(t, "", "services: {a: {environment: {"+declared+"}}}")
		s.checkContainers()
		got := strings.Join(s.plan.Blockers, "")
		if !strings.Contains(got, want) || want == "" && got != "" || strings.Contains(got, "hunter2") {
			t.Errorf("with {%s}: got %q, want %q", declared, got, want)
		}
	}
}

func TestImagesMatchAcrossStoresAndReleases(t *testing.T) {
	image := func(id, config string) imageIdentity {
		return identify(decode[engine.Image](t, "{Id: "+id+", RootFS: {Layers: [l]}, Config: {"+config+"}}"))
	}
	here := image("a", "Env: [V=1], Labels: {}, Cmd: null")
	if !here.matches(image("b", "Env: [V=1]")) || !here.matches(imageIdentity{Layers: []string{"l"}}) {
		t.Error("the same image is not recognized")
	}
	if here.matches(image("b", "Env: [V=2]")) || here.matches(image("b", "Env: [V=1], Cmd: [x]")) {
		t.Error("another configuration is taken for the same image")
	}
}

func TestHomeIsReadOffTheContainers(t *testing.T) {
	c := runningContainer("a", engine.Mount{Type: "bind", Source: "/home/ops/notes/data", Destination: "/data"},
		engine.Mount{Type: "bind", Source: "/elsewhere", Destination: "/other"})
	c.Config.Env = []string{"CACHE=dir=/home/ops/cache", "SAME=/agent/x"}
	config := configOf(t, "", `services: {a: {environment: {CACHE: dir=/agent/cache, SAME: /agent/x}, volumes: [
  {type: bind, source: /agent/notes/data, target: /data}, {type: bind, source: /agent/other, target: /other}]}}`)
	config.in.Home = "/agent"
	if diff := cmp.Diff([]string{"/home/ops", "/home/ops"}, emptyProject(t, c).otherHomes(config)); diff != "" {
		t.Errorf("homes (-want +got):\n%s", diff)
	}
}

func TestUnsetVariablesAreFoundAndPasswordsNotShown(t *testing.T) {
	names := unsetVariables(`level=warning msg="The \"PORT\" variable is not set. Defaulting to a blank string."
WARN[0000] The "ter2" variable is not set. Defaulting to a blank string.`)
	if !slices.Equal(names, []string{"PORT", "ter2"}) {
		t.Errorf("unset: %q", names)
	}
	p := emptyProject(t)
	p.Files = []string{"compose.yaml"}
	must.OK(t, os.WriteFile(p.dir+"/compose.yaml", []byte("a: ${PORT}\nb: hun$ter2"), 0o600))
	if got := p.referenced(names); !slices.Equal(got, []string{"PORT"}) {
		t.Errorf("shown: %q", got)
	}
}

func TestErrorsOfComposeShowNoValue(t *testing.T) {
	for _, test := range []struct{ stderr, want string }{
		{`failed to read .env: line 3: unterminated quoted value "hunter2`, ".env: line 3: unterminated"},
		{`failed to read .env: line 2: unexpected character "+" in variable name "hunter2+="`, "line 2: unexpected"},
		{`failed to read db.env: Invalid template: "hunter2${x"`, "db.env: Invalid template"},
		{"invalid interpolation format for services.a.user.\nYou may need to escape any $.\nhunter2${x", "a.user"},
		{"The \"hunter2\" variable is not set.\nrequired variable A is missing a value", "variable A is missing"},
	} {
		if got := withoutValues(test.stderr); strings.Contains(got, "hunter2") || !strings.Contains(got, test.want) {
			t.Errorf("got %q, want %q and no password", got, test.want)
		}
	}
}

func TestOnlyUncomparedSettingsMakeAnUnsetVariableMatter(t *testing.T) {
	for text, matters := range map[string]bool{
		"services: {a: {environment: {A: 'x%s'}}}":                         false,
		"services: {a: {}, unused: {hostname: 'x%s'}}":                     false,
		"services: {a: {hostname: 'x%s'}}":                                 true,
		"services: {a: {}, gone: {environment: {A: 'x%s'}}}":               true,
		"{services: {a: {networks: {n: }}}, networks: {n: {name: 'x%s'}}}": true,
	} {
		with := func(value string) map[string]any {
			return configOf(t, "", fmt.Sprintf(text, value)).uncompared([]string{"a", "gone"},
				func(name string) bool { return name == "a" })
		}
		if cmp.Equal(with(""), with(trialValue)) == matters {
			t.Errorf("%s: want %t", text, matters)
		}
	}
}

func TestServiceThatAnOutageHasEndedIsNotTakenForAOneShot(t *testing.T) {
	now := time.Now()
	ago := func(minutes time.Duration) time.Time { return now.Add(-minutes * time.Minute) }
	for name, test := range map[string]struct {
		engineStart, webStart time.Time
		dependsOn             string
		interrupted           bool
	}{
		"a reboot":             {engineStart: ago(4), webStart: ago(3), interrupted: true},
		"a finished job":       {engineStart: ago(20), webStart: ago(10)},
		"a start of web alone": {engineStart: ago(20), webStart: ago(3)},
		"live-restore":         {engineStart: ago(4), webStart: ago(10)},
		"an awaited job":       {engineStart: ago(4), webStart: ago(3), dependsOn: "db:" + whenCompleted + ":false"},
	} {
		p := emptyProject(t, runningContainer("db"), runningContainer("web"))
		p.Services, p.engineStart = p.observed(now), test.engineStart
		p.containers[0].State = engine.State{StartedAt: ago(10), FinishedAt: ago(5)}
		p.containers[1].State.StartedAt, p.containers[1].summary.Labels[labelDependsOn] = test.webStart, test.dependsOn
		for what, got := range map[string]bool{
			"unhealthy":  p.checkHealth(nil, now) != nil,
			"remembered": p.remembered(nil, now)["db"].Condition == running,
			"wanted":     p.wanted(now)["db"].Condition == running,
		} {
			if got != test.interrupted {
				t.Errorf("after %s, %s is %t", name, what, got)
			}
		}
	}
}

func TestProjectThatWasTakenDownIsLeftAlone(t *testing.T) {
	now, seen := time.Now(), &absenceTimes{}
	p := emptyProject(t)
	check := func(what string, want bool) {
		t.Helper()
		if got := p.leftAloneUntil().After(now.Add(downTime - time.Second)); got != want {
			t.Errorf("%s: left alone until %s", what, p.leftAloneUntil())
		}
	}
	p.absent = seen.note(p.dir, false, now)
	check("never seen", false)
	seen.note(p.dir, true, now.Add(-time.Hour))
	seen.note(p.dir, false, now)
	p.absent = seen.note(p.dir, false, now.Add(-time.Hour))
	check("taken down", true)
	p.Stopping = true
	check("stopped by the agent", false)
	p.Stopping, p.containers = false, []container{runningContainer("a")}
	p.containers[0].State = engine.State{StartedAt: now.Add(-time.Hour), FinishedAt: now, ExitCode: 143}
	check("stopped", true)
	p.containers[0].State.ExitCode = 1
	check("crashed", false)
}

func TestExistingNetworkThatWouldFailAStartBlocks(t *testing.T) {
	const own = "Labels: {" + labelNetwork + ": k}"
	subnet := func(prefix string) string { return "IPAM: {Config: [{Subnet: " + prefix + "}]}" }
	for _, test := range []struct{ want, existing, problem string }{
		{"", "", ""},
		{"key: k", own, ""},
		{"key: k", "", "was not created for this project"},
		{"key: k, " + subnet("10.1.0.0/24"), own + ", " + subnet("10.2.0.0/24"), "lacks the subnet 10.1.0.0/24"},
		{"addresses: [10.1.0.2]", subnet("10.1.0.0/24"), ""},
		{"addresses: [10.1.0.2]", subnet("10.2.0.0/24"), "has no subnet for the address 10.1.0.2"},
	} {
		want, existing := decode[network](t, "{"+test.want+"}"), decode[engine.Network](t, "{"+test.existing+"}")
		if got := mismatch(want, existing, false); got != test.problem {
			t.Errorf("%s in %s: got %q", test.want, test.existing, got)
		}
	}
	n := decode[engine.Network](t, "{Name: proxy, Driver: bridge, "+subnet("10.1.0.0/24")+", Labels: {"+
		labelNetwork+": k, "+labelHash+": h}}")
	const want = "docker network create --subnet 10.1.0.0/24 --label " + labelNetwork + "=k proxy"
	if got := New("", "").createCommand(n).String(); !strings.HasSuffix(got, want) {
		t.Errorf("got %q", got)
	}
}

func TestEngineThatDiffersBlocks(t *testing.T) {
	const plain = "NCPU: 2, Runtimes: {runc: {}}, Plugins: {Log: [local]}"
	const remapped = plain + ", SecurityOptions: [name=userns], DockerRootDir: /var/lib/docker/7.7"
	for _, test := range []struct{ needs, info, want string }{
		{"runtimes: [runc], log_drivers: [local, none], cpus: 2", plain, ""},
		{"remapping: '7.7'", remapped, ""},
		{"", remapped, "userns-remap is 7.7, but the source's is off"},
		{"runtimes: [nvidia]", plain, "runtime nvidia"},
		{"log_drivers: [loki]", plain, "logging driver loki"},
		{"cpus: 2.5", plain, "2.5 CPUs"},
	} {
		needs, info := decode[engineNeeds](t, "{"+test.needs+"}"), decode[engine.Info](t, "{"+test.info+"}")
		got := strings.Join(needs.unmet(info), "")
		if !strings.Contains(got, test.want) || test.want == "" && got != "" {
			t.Errorf("%s: got %q", test.needs, got)
		}
	}
}

func shownUnit(workDir, command string) string {
	return fmt.Sprintf("ExecStart={ path=/usr/bin/docker ; argv[]=%s ; ignore_errors=no ; start_time=[n/a] }\n"+
		"WorkingDirectory=%s\nId=u.service\nUnitFileState=enabled\n", command, workDir)
}

func TestUnitsOfAProjectAreFound(t *testing.T) {
	for text, want := range map[string][]unit{
		shownUnit("/p/shop", "/usr/bin/docker compose up"):                      {{"u.service", "enabled", false}},
		shownUnit("", "/usr/bin/docker-compose -f /p/shop/compose.yaml up -d"):  {{"u.service", "enabled", true}},
		shownUnit("", "/bin/sh -c cd /p/shop && docker compose up -d"):          {{"u.service", "enabled", false}},
		shownUnit("/p/shop2", "/usr/bin/docker compose up"):                     nil,
		shownUnit("/p/shop", "/usr/bin/docker compose run --rm nightly-backup"): nil,
	} {
		if got := parseUnits(text+"\n"+text, "/p/shop"); !slices.Equal(got, want) {
			t.Errorf("%s: got %v", text, got)
		}
	}
}

func FuzzParseUnits(f *testing.F) {
	f.Add(shownUnit("/p", "docker compose -f a up"))
	f.Fuzz(func(t *testing.T, text string) {
		if len(parseUnits(text, "/p")) > 0 && !strings.Contains(text, "compose") {
			t.Error("a unit without Compose is found")
		}
	})
}

func TestExternalVolumeIsConvertedOnlyIfNamed(t *testing.T) {
	p := emptyProject(t, runningContainer("a", volumeAt("shared", "/v")))
	c := configOf(t, p.dir, `{volumes: {v: {name: shared, external: true}},
  services: {a: {volumes: [{type: volume, source: v, target: /v}]}}}`)
	for _, external := range [][]string{{"shared"}, nil} {
		volumes, _, err := nameVolumes(p, must.Get(c.owning(external)), nil)
		if err != nil || len(volumes) != len(external) {
			t.Errorf("with %q: %v, %v", external, volumes, err)
		}
	}
	if _, err := c.owning([]string{"typo"}); err == nil {
		t.Error("an unknown volume is accepted")
	}
}

func TestConversionCanBeRepeatedAfterItsLinesWereAdded(t *testing.T) {
	c := configOf(t, "", "{services: {a: {image: i}}}")
	c.dir = t.TempDir()
	must.OK(t, os.Mkdir(c.dir+"/volumes", 0o700))
	must.OK(t, os.Symlink("/var/lib/docker/volumes/shared/_data", c.dir+"/volumes/key"))
	for name, known := range map[string]bool{"shared": true, "key": true, "misspelled": false} {
		if _, err := c.owning([]string{name}); (err == nil) != known {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestDeclaredSubnetsAreClaimedBeforeTheEngineChoosesOne(t *testing.T) {
	c := configOf(t, "", `{services: {a: {networks: {fixed: null, outer: null}}, b: {networks: {fixed: null, any: null}}},
  networks: {fixed: {ipam: {config: [{subnet: 172.18.0.0/24}]}}, any: {}, outer: {external: true}}}`)
	if got := c.contestedNetworks([]string{"a", "b"}); !slices.Equal(got, []string{"fixed"}) {
		t.Errorf("with an automatic subnet: %q", got)
	}
	if got := c.contestedNetworks([]string{"a"}); got != nil {
		t.Errorf("without one: %q", got)
	}
}

func TestNetworkModeThatNamesANetworkNeedsIt(t *testing.T) {
	for mode, needed := range map[string]bool{
		"lan": true, "p_default": false, "": false, "host": false, "bridge": false, "service:b": false,
	} {
		networks := map[string]resource{"default": {Name: "p_default"}}
		configOf(t, "", "services: {a: {network_mode: '"+mode+"'}}").addModeNetworks(networks, []string{"a"})
		if networks["mode:"+mode].External != needed {
			t.Errorf("%q: got %v", mode, networks)
		}
	}
}

func TestOverrideSpellsATargetAsTheFilesDo(t *testing.T) {
	p := emptyProject(t, runningContainer("a", volumeAt("p_v", "/v")))
	c := configOf(t, p.dir, `{volumes: {v: {name: p_v}},
  services: {a: {volumes: [{type: volume, source: v, target: /v/}]}}}`)
	if _, binds, err := nameVolumes(p, c, nil); err != nil || len(binds) != 1 || binds[0].target != "/v/" {
		t.Errorf("got %v, %v", binds, err)
	}
}
