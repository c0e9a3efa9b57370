package compose

import (
	"encoding/json"
	"fmt"
	"net"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"go.yaml.in/yaml/v3"

	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/drivers/compose/engine"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// These tests cover the decisions. "make compose-test" runs the driver with a real engine.

// configOf parses the output of "compose config", written as YAML, in which DIR stands for dir.
func configOf(t *testing.T, dir, text string) *config {
	t.Helper()
	var tree any
	must.OK(t, yaml.Unmarshal([]byte(strings.ReplaceAll(text, "DIR", dir)), &tree))
	c, err := parseConfig(must.Get(json.Marshal(tree)))
	must.OK(t, err)
	return c
}

func runningContainer(service string, mounts ...engine.Mount) container {
	var c container
	c.summary = engine.Summary{Names: []string{"/" + service}, Labels: map[string]string{labelService: service}}
	c.State.Running, c.Mounts = true, mounts
	return c
}

func volumeAt(name, target string) engine.Mount {
	return engine.Mount{Type: "volume", Name: name, Destination: target, RW: true}
}

func emptyProject(t *testing.T, containers ...container) *project {
	return &project{dir: resolve(t.TempDir()), containers: containers}
}

func FuzzParseConfig(f *testing.F) {
	f.Add([]byte(`{"services": {"a": {"depends_on": {"a": {}, "b": {}}, "devices": ["/dev/x:/y", {"source": 1}]}}}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		references(text)
		c, err := parseConfig(text)
		if err != nil {
			return
		}
		for _, name := range c.selection(nil) {
			if _, exists := c.Services[name]; !exists {
				t.Errorf("the unknown service %q is selected", name)
			}
			c.Services[name].devices()
		}
	})
}

func TestI2NothingWritableStaysBehind(t *testing.T) {
	outside := resolve(t.TempDir())
	socket, err := net.Listen("unix", outside+"/s")
	must.OK(t, err)
	defer socket.Close()
	for name, test := range map[string]struct {
		service, top string
		mounts       []engine.Mount
		imageVolume  bool
		blocker      string
		paths        []string
	}{
		"a directory inside":    {service: "volumes: [{type: bind, source: DIR/data}]"},
		"a directory outside":   {service: "volumes: [{type: bind, source: OUT}]", blocker: "can write to " + outside},
		"a similar name":        {service: "volumes: [{type: bind, source: DIR2}]", blocker: "can write to"},
		"a link to the outside": {service: "volumes: [{type: bind, source: DIR/link/new}]", blocker: outside + "/new"},
		"a read-only path": {
			service: "volumes: [{type: bind, source: OUT, read_only: true}]", paths: []string{outside},
		},
		"a socket":              {service: "volumes: [{type: bind, source: OUT/s}]", paths: []string{outside + "/s"}},
		"a device":              {service: "devices: [{source: /dev/null}]", paths: []string{"/dev/null"}},
		"an anonymous volume":   {service: "volumes: [{type: volume, target: /v}]", blocker: volumesReason},
		"a volume of the image": {imageVolume: true, blocker: volumesReason},
		"a tmpfs in its place":  {service: "tmpfs: ['/v:size=1m']", imageVolume: true},
		"a tmpfs volume":        {service: "volumes: [{type: volume, source: v}]", top: "{driver_opts: {type: tmpfs}}"},
		"an external volume": {
			service: "volumes: [{type: volume, source: v}]", top: "{name: v, external: true}", blocker: "is external",
		},
		"an NFS volume": {
			service: "volumes: [{type: volume, source: v}]", top: "{driver_opts: {type: nfs}}", blocker: "has a driver",
		},
		"a volume that only the container has": {mounts: []engine.Mount{volumeAt("old", "/v")}, blocker: volumesReason},
		"a mount that only the container has": {
			mounts: []engine.Mount{{Type: "bind", Source: outside, RW: true}}, blocker: "can write to",
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := &survey{project: emptyProject(t, runningContainer("a", test.mounts...)), services: []string{"a"}}
			must.OK(t, os.Symlink(outside, s.dir+"/link"))
			text := fmt.Sprintf("{services: {a: {image: i, %s}}, volumes: {v: %s}}", test.service, test.top)
			s.config = configOf(t, s.dir, strings.ReplaceAll(text, "OUT", outside))
			if test.imageVolume {
				var i engine.Image
				i.Config.Volumes = map[string]any{"/v/": nil}
				s.images = map[string]engine.Image{"i": i}
			}
			s.checkMounts(cmdline.New("convert"))
			got := strings.Join(s.plan.Blockers, "; ")
			if !strings.Contains(got, test.blocker) || test.blocker == "" && got != "" {
				t.Errorf("blockers: %q, want %q", got, test.blocker)
			}
			if !slices.Equal(s.spec.Paths, test.paths) {
				t.Errorf("the destination needs %q, want %q", s.spec.Paths, test.paths)
			}
		})
	}
}

func TestContainerThatDiffersFromTheFilesBlocks(t *testing.T) {
	for declared, want := range map[string]string{
		"environment: {PRICE: '$$5', UNSET: null}, command: [serve]": "",
		"environment: {PRICE: secret}":                               "another value of PRICE",
		"environment: {PRICE: null}":                                 "another value of PRICE",
		"labels: {host: secret}":                                     "another value of the label host",
		"user: '0'":                                                  "another user",
		"ports: [{target: 80, published: '81', protocol: tcp}]":      "another port than 81",
		"command: [other]":                                           "another command",
		"volumes: [{type: bind, source: /a, target: /new}]":          "lacks the mount at /new",
		"volumes: [{type: bind, source: /a, target: /v}]":            "has old at /v",
	} {
		c := runningContainer("a", volumeAt("old", "/v"))
		c.Config.Env, c.Config.Cmd = []string{"PRICE=$5"}, []string{"serve"}
		s := &survey{project: emptyProject(t, c), config: configOf(t, "", "services: {a: {"+declared+"}}")}
		var own engine.Image
		own.Config.Cmd = c.Config.Cmd
		s.images = map[string]engine.Image{c.Image: own, s.config.image("a"): own}
		s.checkContainers()
		got := strings.Join(s.plan.Blockers, "; ")
		if !strings.Contains(got, want) || want == "" && got != "" || strings.Contains(got, "secret") {
			t.Errorf("%s: got %q, want %q", declared, got, want)
		}
	}
}

func TestDefinitionOutsideTheProjectBlocks(t *testing.T) {
	for text, blocks := range map[string]bool{
		"services: {a: {env_file: [in.yaml, {path: ../missing}], extends: b}}": false,
		"services: {a: {env_file: ../out}}":                                    true,
		"x: &x {env_file: [{path: ../out}]}\nservices: {a: {<<: *x}}":          true,
		"services: {a: {extends: {file: ../out}}}":                             true,
		"include: [{path: [in.yaml]}]":                                         true,
	} {
		s := &survey{project: &project{dir: resolve(t.TempDir()) + "/p"}, config: &config{}}
		s.Files = []string{"compose.yml"} // since renamed
		must.OK(t, os.Mkdir(s.dir, 0o700))
		files := map[string]string{"compose.yaml": text, "in.yaml": "include: [../out]", "../out": ""}
		for name, content := range files {
			must.OK(t, os.WriteFile(filepath.Join(s.dir, name), []byte(content), 0o600))
		}
		if s.checkFiles(); (len(s.plan.Blockers) > 0) != blocks {
			t.Errorf("%s: blockers: %q", text, s.plan.Blockers)
		}
	}
}

func TestStartReproducesWhatRan(t *testing.T) {
	c := configOf(t, "", `services:
  app: {depends_on: {db: {condition: service_healthy}, migrate: {condition: service_completed_successfully},
    cache: {condition: service_healthy, required: false}}}
  db: {}
  migrate: {}
  cache: {}
  unused: {}
  reset: {profiles: [tools]}
  debug: {profiles: [tools]}`)
	recorded := map[string]serviceState{
		"app": {Condition: healthy}, "db": {Condition: stopped}, "cache": {Condition: unstable},
		"reset": {Condition: stopped}, "debug": {Condition: running}, "removed": {Condition: running},
	}
	want := map[string]startGoal{
		"app": passesCheck, "db": passesCheck, "migrate": completes, "cache": launched, "debug": keepsRunning,
	}
	if diff := cmp.Diff(want, goalsOf(c, c.selection(recorded), recorded)); diff != "" {
		t.Errorf("goals (-want +got):\n%s", diff)
	}
	if got := strings.Join(c.selection(nil), " "); got != "app cache db migrate unused" {
		t.Errorf("without a record, %s would start", got)
	}
}

func TestDependentsStopFirstEvenInACycle(t *testing.T) {
	var all []container
	for _, entry := range []string{"db=", "app=db:service_healthy:false,web", "web=app:service_started:true"} {
		name, dependsOn, _ := strings.Cut(entry, "=")
		all = append(all, runningContainer(name))
		all[len(all)-1].summary.Labels[labelDependsOn] = dependsOn
	}
	if diff := cmp.Diff([][]int{{1}, nil, {1}}, stopOrder(all)); diff != "" {
		t.Errorf("order (-want +got):\n%s", diff)
	}
	if got := all[0].grace(); got != minGrace {
		t.Errorf("a container without a timeout gets %s", got)
	}
}

func TestProbeNamesTheServiceThatIsDown(t *testing.T) {
	now := time.Now()
	for want, change := range map[string]func(*project, *container){
		"":                       func(_ *project, c *container) { c.State.Running = false }, // a one-shot service
		"has exited with code 3": func(_ *project, c *container) { c.State.Running, c.State.ExitCode = false, 3 },
		"has exited with code 0": func(_ *project, c *container) {
			c.State.Running, c.HostConfig.RestartPolicy.Name = false, "unless-stopped"
		},
		"fails its health check": func(_ *project, c *container) { c.State.Health.Status = "unhealthy" },
		"keeps restarting":       func(_ *project, c *container) { c.RestartCount, c.State.StartedAt = 4, now },
		"has old at /v":          func(_ *project, c *container) { c.Mounts = []engine.Mount{volumeAt("old", "/v")} },
		"has no container":       func(p *project, _ *container) { p.containers = p.containers[:1] },
	} {
		p := emptyProject(t, runningContainer("a"), runningContainer("b"))
		p.Services = p.observed(now)
		change(p, &p.containers[1])
		c := configOf(t, "", "services: {a: {}, b: {volumes: [{type: bind, source: /a, target: /v}]}}")
		err := p.checkHealth(c, now)
		if (err == nil) != (want == "") || err != nil && !strings.HasPrefix(err.Error(), "service b "+want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestNestedAndRenamedProjectsAreToldApart(t *testing.T) {
	dir := resolve(t.TempDir())
	in := func(project, workDir, state string, created int64) engine.Summary {
		return engine.Summary{State: state, Created: created, Labels: map[string]string{
			labelProject: project, labelWorkDir: workDir, labelFiles: workDir + "/a.yaml,/etc/b.yaml",
		}}
	}
	nested := in("nested", dir+"/tools", "running", 9)
	all := []engine.Summary{
		in("old", dir, "exited", 8), in("own", dir, "running", 2), nested, in("x", dir+"2", "running", 9), {},
	}
	want := invocation{Project: "own", WorkDir: ".", Files: []string{"a.yaml", "/etc/b.yaml"}}
	if diff := cmp.Diff(want, invocationOf(dir, newestIn(dir, "", all).Labels)); diff != "" {
		t.Errorf("invocation (-want +got):\n%s", diff)
	}
	if got := newestIn(dir, ".", []engine.Summary{nested}); got != nil {
		t.Errorf("%v is taken for the stopped project", got)
	}
}

func TestOnlyARegistrysImageIsPulled(t *testing.T) {
	for _, test := range []struct{ ref, digest, want string }{
		{"redis:7", "docker.io/library/redis@sha256:a", "docker.io/library/redis@sha256:a"},
		{"ghcr.io/a/b:1@sha256:b", "ghcr.io/a/b@sha256:a", "ghcr.io/a/b@sha256:b"},
		{"mine:1", "redis@sha256:a", ""},
		{"localhost/mine:1", "localhost/mine@sha256:a", ""},
	} {
		if got := pin(test.ref, []string{test.digest}); got != test.want {
			t.Errorf("%s: got %q, want %q", test.ref, got, test.want)
		}
	}
}

func TestPortOfAnotherContainerOrHostBlocks(t *testing.T) {
	others := []engine.Summary{{
		Names: []string{"/proxy"}, State: "running",
		Ports: []engine.Port{{IP: "127.0.0.1", PublicPort: 1, Type: "tcp"}},
	}}
	for address, want := range map[string]string{
		"0.0.0.0:1": "in use by container proxy", "203.0.113.77:1": "another host's address",
	} {
		if got := checkPort(port{netip.MustParseAddrPort(address), "tcp"}, others); !strings.Contains(got, want) {
			t.Errorf("%s: got %q, want %q", address, got, want)
		}
	}
}

func TestConversionCoversEveryUseOfAVolume(t *testing.T) {
	p := emptyProject(t, runningContainer("app", volumeAt("p_db", "/db"), volumeAt("0123", "/var/$x")))
	must.OK(t, os.MkdirAll(filepath.Join(p.dir, volumesDir, "db"), 0o700))
	c := configOf(t, p.dir, `{volumes: {db: {name: p_db}}, services: {
  app: {volumes: [{type: volume, source: db, target: /db}]},
  backup: {profiles: [jobs], volumes: [{type: volume, source: db, target: /in, read_only: true,
    volume: {subpath: a}}]}}}`)
	volumes, binds, err := nameVolumes(p, c, nil)
	must.OK(t, err)
	if diff := cmp.Diff(map[string]string{"p_db": "db-2", "0123": "app-var-x"}, volumes); diff != "" {
		t.Errorf("directories (-want +got):\n%s", diff)
	}
	text, err := addBinds([]byte(overrideHeader+"services: {app: {init: true, volumes: ['./a:/a']}}"), binds)
	must.OK(t, err)
	var got, want any
	must.OK(t, yaml.Unmarshal([]byte(text), &got))
	must.OK(t, yaml.Unmarshal([]byte(`services:
  app: {init: true, volumes: ["./a:/a", {type: bind, source: ./volumes/db-2, target: /db},
    {type: bind, source: ./volumes/app-var-x, target: /var/$$x}]}
  backup: {volumes: [{type: bind, source: ./volumes/db-2/a, target: /in, read_only: true}]}`), &want))
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("override (-want +got):\n%s", diff)
	}

	p.containers = append(p.containers, runningContainer("app", volumeAt("4567", "/var/$x")))
	if _, _, err := nameVolumes(p, c, nil); err == nil {
		t.Error("two replicas would share what was a volume of each")
	}
}

func TestOverrideIsWrittenOnlyWhereComposeReadsIt(t *testing.T) {
	for name, test := range map[string]struct{ file, text, used, want string }{
		"the default":        {want: "docker-compose.override.yml"},
		"an earlier one":     {file: "compose.override.yaml", text: overrideHeader, want: "compose.override.yaml"},
		"the user's own":     {file: "compose.override.yaml", text: "services: {}"},
		"-f":                 {used: "production.yml"},
		"COMPOSE_FILE":       {file: ".env", text: "\ufeffexport COMPOSE_FILE=docker-compose.yml\r\n"},
		"a commented choice": {file: ".env", text: "# COMPOSE_FILE=a", want: "docker-compose.override.yml"},
	} {
		p := emptyProject(t)
		p.invocation = invocation{WorkDir: ".", Files: slices.DeleteFunc([]string{"docker-compose.yml", test.used},
			func(file string) bool { return file == "" })}
		must.OK(t, os.WriteFile(p.dir+"/docker-compose.yml", nil, 0o600))
		if test.file != "" {
			must.OK(t, os.WriteFile(filepath.Join(p.dir, test.file), []byte(test.text), 0o600))
		}
		if got := strings.TrimPrefix(p.overridePath(), p.dir+"/"); got != test.want {
			t.Errorf("%s: got %q, want %q", name, got, test.want)
		}
	}
}

func TestProjectThatRunsFromAnotherDirectoryBlocks(t *testing.T) {
	s := &survey{project: emptyProject(t), config: configOf(t, "", "{name: shop, services: {a: {image: i}}}")}
	s.foreign = []engine.Summary{{Labels: map[string]string{labelProject: "shop", labelWorkDir: "/larger/shop"}}}
	s.checkContainers()
	if !strings.Contains(strings.Join(s.plan.Blockers, "\n"), "/larger/shop") {
		t.Errorf("blockers: %q", s.plan.Blockers)
	}
}
