package router

import (
	"context"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/internal/host/kept"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

func TestAddressesAreKeptOnlyWhileAnotherHostServes(t *testing.T) {
	dir, hosted := t.TempDir(), false
	must.OK(t, os.Mkdir(filepath.Join(dir, kept.Name("db", 0)), 0o755))
	restart := func() *keeper {
		l := Listen{Listeners: []Listener{{Address: "127.0.0.1:0", To: 5432}}, MaxConnections: 9}
		keep := Keep{Node: "a", Topic: "db", RunDir: dir, StateDir: dir}
		keep.Hosted = func(context.Context) bool { return hosted }
		return newKeeper(keep, newForwarder(l, time.Minute, io.Discard))
	}
	k, s := restart(), &service{}
	var watchErr error
	defer func() { k.close() }()
	assign := func(owner, target string) {
		s.place(placement{Route{Node: owner}, &planev1.Assignment{Owner: owner, Target: target}}, time.Now())
	}
	serve := func(host string) { s.observe(&nodev1.ServiceEndpoint{Host: host, Port: 5432}, time.Now()) }
	for _, step := range []struct {
		name string
		do   func()
		want string
	}{
		{"installed", func() { assign("a", ""); serve("a") }, ""},
		{"moving", func() { assign("a", "b") }, ""},
		{"flipped", func() { assign("b", "") }, ""},
		{"rolled back", func() { assign("a", ""); serve("a") }, ""},
		{"served by b", func() { assign("b", ""); serve("b") }, "b:5432"},
		{"flipped to c", func() { assign("c", "") }, "b:5432"},
		{"served by c", func() { serve("c") }, "c:5432"},
		{"this node is the target", func() { assign("c", "a") }, ""},
		{"canceled", func() { assign("c", "") }, "c:5432"},
		{"the watch was refused", func() { watchErr = errors.New("revoked") }, "c:5432"},
		{"the service has returned meanwhile", func() { hosted = true }, ""},
		{"and has left again", func() { hosted, watchErr = false, nil }, "c:5432"},
		{"restored from an old backup", func() {
			s.place(placement{Route{Node: "a"}, &planev1.Assignment{Unconfirmed: true}}, time.Now())
		}, "c:5432"},
		{"rebooted without the controllers", func() { k.close(); k, s = restart(), nil }, "c:5432"},
		{"the local agent has the service", func() { hosted = true }, ""},
		{"rebooted again", func() { k, hosted = restart(), false }, ""},
	} {
		step.do()
		if err := k.follow(t.Context(), s, s != nil, watchErr); !errors.Is(err, watchErr) {
			t.Fatalf("%s: %v", step.name, err)
		}
		status := kept.List(dir, "a")
		if len(status) != 1 || strings.Join(status[0].Backends, "") != step.want ||
			(k.proxy != nil) != (step.want != "") {
			t.Errorf("%s: listening is %t with %+v, want %q", step.name, k.proxy != nil, status, step.want)
		}
	}
}

func TestKeeperWaitsForTheOldServersAddress(t *testing.T) {
	dir := t.TempDir()
	must.OK(t, os.Mkdir(filepath.Join(dir, kept.Name("db", 0)), 0o755))
	old := must.Get(net.Listen("tcp", "127.0.0.1:0"))
	defer old.Close()
	l := Listen{Listeners: []Listener{{Address: old.Addr().String()}}, MaxConnections: 9}
	k := newKeeper(Keep{Node: "a", Topic: "db", RunDir: dir, StateDir: dir}, newForwarder(l, time.Minute, io.Discard))
	s := &service{route: Route{Node: "b", ServiceHost: "b", Port: 1}}
	if err := k.follow(t.Context(), s, true, nil); err == nil || !k.unbound() {
		t.Errorf("got %v, want another attempt", err)
	}
	if status := must.Get(kept.Read(dir, "db", 0)); !strings.Contains(status.Problem, "address already in use") {
		t.Errorf("the status is %+v", status)
	}
}
