package router

import (
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

func TestListenerChoosesItsBackend(t *testing.T) {
	// Each step is what the service listens on, and the backend that follows.
	for listen, steps := range map[string][][2]string{
		"127.0.0.1:6000": {{"a:5432", "a:5432"}, {"b:5433 b:9000", "b:5433"}},
		":5432":          {{"a:5432", "a:5432"}, {"b:5433", "b:5433"}},
		"[::]:443":       {{"a:80 [fd00::1]:443", "[fd00::1]:443"}, {"b:80", "b:443"}},
		":8443=443":      {{"a:80 a:443 a:8443", "a:443"}, {"b:80", "b:443"}},
		":443":           {{"a:80 a:8443", "a:80"}},
	} {
		l := must.Get(ParseListener(listen))
		for _, step := range steps {
			addresses := strings.Fields(step[0])
			host, port, err := net.SplitHostPort(addresses[0])
			must.OK(t, err)
			if got := l.backend(Route{ServiceHost: host, Port: parsePort(port)}, addresses); got != step[1] {
				t.Errorf("%s with %s: got %s, want %s", listen, step[0], got, step[1])
			}
		}
	}
}

func FuzzParseListener(f *testing.F) {
	for _, text := range []string{"", "5432", ":0", ":65536", ":1=", ":1=0", "[::1]:1=2", "a:b", "a:1=2=3", ":+1"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		l, err := ParseListener(text)
		if err == nil && (l.Port < 1 || l.Port > 65535 || l.To > 65535 || (l.To != 0) != strings.Contains(text, "=")) {
			t.Errorf("%q was parsed as %+v", text, l)
		}
	})
}

func TestExplicitPortNeedsNoEndpoint(t *testing.T) {
	l := Listen{Listeners: []Listener{{Port: 1}, {Port: 2, To: 8080}}}
	f, s := newForwarder(l, time.Minute, io.Discard), &service{assumedPort: l.explicitPort()}
	now := time.Now()
	unknown, moved := &nodev1.ServiceEndpoint{Problem: "its driver is external"}, timestamppb.New(now)
	for i, step := range []struct {
		assignment *planev1.Assignment
		endpoint   *nodev1.ServiceEndpoint
		want       string
	}{
		{&planev1.Assignment{Owner: "a", Opened: true}, unknown, ",a:8080"},
		{&planev1.Assignment{Owner: "a", Opened: true, Granted: true, MoveId: 1}, unknown, "held"},
		{&planev1.Assignment{Owner: "b", MovedAt: moved}, unknown, "held"},
		{&planev1.Assignment{Owner: "b", MovedAt: moved, Opened: true}, unknown, ",b:8080"},
		{&planev1.Assignment{Owner: "b", Opened: true}, &nodev1.ServiceEndpoint{Host: "x", Port: 80}, "x:80,x:8080"},
		{&planev1.Assignment{Owner: "b", Opened: true}, unknown, "x:80,x:8080"},
	} {
		owner := step.assignment.GetOwner()
		s.place(placement{Route{Node: owner, Host: owner}, step.assignment}, now)
		s.observe(step.endpoint, now)
		got := strings.Join(f.backendsOf(s), ",")
		if s.downWithin(time.Minute, now) {
			got = "held"
		}
		if got != step.want {
			t.Errorf("step %d: got %q, want %q", i, got, step.want)
		}
	}
}

// The listener with an explicit port also follows a move to a node that publishes no address.
func TestPublishedAddressIsTheEndpoint(t *testing.T) {
	l := Listen{Listeners: []Listener{{Port: 1}, {Port: 2, To: 8080}}}
	f, s := newForwarder(l, time.Minute, io.Discard), &service{assumedPort: l.explicitPort()}
	neighbor := &service{answered: true, route: Route{Index: 1, ServiceHost: "x", Port: 80}}
	r := &Router{services: map[cluster.PartitionID]*service{{}: s, {Index: 1}: neighbor}}
	r.File = &File{usesEndpoints: true}
	now := time.Now()
	for i, step := range []struct {
		assignment      *planev1.Assignment
		published, want string
	}{
		{&planev1.Assignment{Owner: "a", Opened: true}, "x:80", "x:80,x:8080"},
		{&planev1.Assignment{Owner: "a", Opened: true, Granted: true, MoveId: 1}, "x:80", "held"},
		{&planev1.Assignment{Owner: "a", Opened: true}, "x:80", "x:80,x:8080"},
		{&planev1.Assignment{Owner: "b"}, "[fd00::1]:81", "held"},
		{&planev1.Assignment{Owner: "b", Opened: true}, "[fd00::1]:81", "[fd00::1]:81,[fd00::1]:8080"},
		{&planev1.Assignment{Owner: "c", Opened: true}, "", ",c:8080"},
	} {
		owner := step.assignment.GetOwner()
		s.place(placement{Route{Node: owner, Host: owner, Service: step.published}, step.assignment}, now)
		s.observe(&nodev1.ServiceEndpoint{Problem: "its driver is external"}, now)
		got := strings.Join(f.backendsOf(s), ",")
		if s.downWithin(time.Minute, now) {
			got = "held"
		}
		if route := r.routes()[0]; got != step.want || route.Port == 0 {
			t.Errorf("step %d: got %q and %+v, want %q", i, got, route, step.want)
		}
	}
}
