package router

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

func TestCollidingPortsAreRefused(t *testing.T) {
	const shipped = "../../../../deploy/stores/haproxy.tmpl"
	computed := filepath.Join(t.TempDir(), "computed")
	text := "{{range .Partitions}}listen {{.Topic}}-{{.Index}}\r\n bind :{{add 7000 .Index}}\r\n{{end}}"
	must.OK(t, os.WriteFile(computed, []byte(text), 0o600))
	routes := []Route{{Topic: "a"}, {Topic: "a", Index: 1}, {Topic: "b", ServiceHost: "fd00::2", Port: 6390}}
	for _, f := range []File{
		{Template: computed},
		{Template: shipped},
		{Template: shipped, ListenPorts: map[string]int{"b": 7001}},
		{Template: shipped, ListenPorts: map[string]int{"a": 65535}},
	} {
		must.OK(t, f.Load())
		if _, err := f.render(routes); !errors.Is(err, ErrListenPort) {
			t.Errorf("%s with %v: got %v", f.Template, f.ListenPorts, err)
		}
	}
	f := File{Template: shipped, ListenPorts: map[string]int{"b": 7002}}
	must.OK(t, f.Load())
	got, err := f.render(routes)
	if err != nil || !strings.Contains(string(got), ":7002\n    server owner [fd00::2]:6390\n") {
		t.Errorf("got %s, %v", got, err)
	}
}

// A topic grows into the ports of another, whose partition then moves.
func TestPortConflictOfANewPartitionLeavesOtherRoutesCurrent(t *testing.T) {
	f := &File{
		Template: filepath.Join(t.TempDir(), "template"), Path: filepath.Join(t.TempDir(), "routes"),
		ListenPorts: map[string]int{"b": 7002},
	}
	var log strings.Builder
	f.Log = &log
	must.OK(t, os.WriteFile(f.Template, []byte("{{range .Partitions}}{{.ListenPort}}={{.Node}} {{end}}"), 0o600))
	must.OK(t, f.Load())
	r := &Router{Options: Options{File: f, Follow: true}, table: NewTable(), state: &state{}}
	for _, step := range []struct {
		p     cluster.PartitionID
		route Route
		want  string
	}{
		{cluster.PartitionID{Topic: 2}, Route{Topic: "b", Node: "x"}, "7002=x "},
		{cluster.PartitionID{Topic: 1, Index: 1}, Route{Topic: "a", Index: 1, Node: "y"}, "7001=y 7002=x "},
		{cluster.PartitionID{Topic: 1, Index: 2}, Route{Topic: "a", Index: 2, Node: "y"}, "7001=y 7002=x "},
		{cluster.PartitionID{Topic: 2}, Route{Topic: "b", Node: "z"}, "7001=y 7002=z "},
	} {
		r.table.routes[step.p] = step.route
		_, err := r.step(t.Context())
		must.OK(t, err)
		if got := string(must.Get(os.ReadFile(f.Path))); got != step.want {
			t.Errorf("after %+v: got %q, want %q", step.route, got, step.want)
		}
	}
	if !strings.Contains(log.String(), "a/2 and b/0 would share 7002") {
		t.Errorf("the conflict is not logged: %s", log.String())
	}
}

func FuzzCheckBinds(f *testing.F) {
	f.Add("listen a\n bind *:1,[::]:2\nfrontend b\n bind")
	f.Fuzz(func(t *testing.T, text string) {
		if checkBinds(text+"\nlisten x\nbind :1\nlisten y\nbind *:1") == nil {
			t.Error("the collision was missed")
		}
	})
}

func TestClientsAreHeldFromTheGrantUntilTheOwnerServes(t *testing.T) {
	s, now := &service{}, time.Now()
	assign := func(node string, handoff uint32, granted bool) {
		s.place(placement{Route{Node: node}, &planev1.Assignment{Handoff: handoff, Granted: granted}}, now)
	}
	serve := func(host string) { s.observe(&nodev1.ServiceEndpoint{Host: host, Port: 1}, now) }
	unreachable := func() { s.observe(&nodev1.ServiceEndpoint{Problem: "unreachable"}, now) }
	for _, step := range []struct {
		name string
		do   func()
		host string
		held bool
	}{
		{"assigned", func() { assign("a", 0, false) }, "", false},
		{"served", func() { serve("a") }, "a", false},
		{"only the agent is down", unreachable, "a", false},
		{"granted", func() { assign("a", 1, true) }, "a", true},
		{"not frozen yet", func() { serve("a") }, "a", true},
		{"revoked", func() { assign("a", 1, false) }, "a", true},
		{"thawed", func() { serve("a") }, "a", false},
		{"frozen while the watch lags", func() { s.observe(&nodev1.ServiceEndpoint{Frozen: true}, now) }, "a", true},
		{"timed out", func() { now = now.Add(time.Minute) }, "a", false},
		{"granted again", func() { assign("a", 2, true) }, "a", true},
		{"flipped", func() { assign("b", 0, false) }, "a", true},
		{"the new owner is down", unreachable, "a", true},
		{"the new owner serves", func() { serve("b") }, "b", false},
	} {
		step.do()
		if held := s.downWithin(time.Minute, now); held != step.held || s.route.ServiceHost != step.host {
			t.Errorf("%s: held=%t at %q", step.name, held, s.route.ServiceHost)
		}
	}
}

func TestStaleEndpointYieldsToItsNewUser(t *testing.T) {
	r := &Router{Options: Options{File: &File{usesEndpoints: true}}, services: map[cluster.PartitionID]*service{
		{Topic: 1}: {route: Route{Topic: "a", ServiceHost: "h", Port: 1}, answered: true, problem: "down"},
		{Topic: 2}: {route: Route{Topic: "b", ServiceHost: "h", Port: 1}, answered: true},
	}}
	if got := r.routes(); got[0].Port != 0 || got[1].Port != 1 {
		t.Errorf("got %+v", got)
	}
}

// markingProxy creates a file when it is repointed.
type markingProxy string

func (markingProxy) close() {}

func (p markingProxy) repoint(context.Context, []Route, bool) error {
	return os.WriteFile(string(p), nil, 0o600)
}

func TestProxyIsRepointedBeforeItIsReloaded(t *testing.T) {
	dir := t.TempDir()
	mark := filepath.Join(dir, "repointed")
	f := &File{
		Template: "../../../../deploy/stores/haproxy.tmpl", Path: filepath.Join(dir, "haproxy.cfg"),
		Command: "mv " + mark + " " + mark + ".first", Log: io.Discard,
	}
	must.OK(t, f.Load())
	r := &Router{Options: Options{File: f, Proxy: markingProxy(mark)}}
	must.OK(t, r.updateFile(t.Context(), []Route{{Topic: "a", ServiceHost: "127.0.0.1", Port: 1}}))
	_, err := os.Stat(mark + ".first")
	must.OK(t, err)
}
