package plan

import (
	"fmt"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cmdline"
)

var now = time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)

// world applies steps to facts, and fails the test if a step is unsafe.
type world struct {
	t *testing.T
	Input
	all      []*Host
	formed   *Cluster
	enforced bool
}

func newWorld(t *testing.T, names ...string) *world {
	w := &world{t: t, Input: Input{
		Now: now, CA: "ca", Context: "default", Units: map[string]string{"stores.conf": "root"},
		Binaries: []Binary{{Platform: "linux/amd64", Sum: "first", Version: "0.9.0"}},
	}}
	routes := map[string]Route{}
	for i, name := range names {
		ip := fmt.Sprint("10.0.0.", i+1)
		routes[ip] = Route{ip, []string{"7400", "7500"}}
		routes[name] = routes[ip]
		w.all = append(w.all, &Host{
			SSH: name, SSHName: name, Machine: name, Hostname: name, Platform: "linux/amd64", IPs: []string{ip},
			Networks:  []netip.Prefix{netip.MustParsePrefix(ip + "/24")},
			FreeBytes: 1 << 30, Files: map[string]File{}, Daemons: map[Daemon]State{}, Routes: routes,
		})
	}
	w.Hosts = slices.Clone(w.all)
	return w
}

func (h *Host) change(d Daemon, f func(*State)) {
	s := h.Daemons[d]
	f(&s)
	h.Daemons[d] = s
}

func configIn(text string) Config {
	values := map[string][]string{}
	for line := range strings.Lines(text) {
		key, value, _ := strings.Cut(strings.TrimSpace(line), ": ")
		values[key] = strings.FieldsFunc(value, func(r rune) bool { return strings.ContainsRune(`[]", `, r) })
	}
	one := func(key string) string { return strings.Join(values[key], "") }
	return Config{
		Name: one("name") + one("node_id"), Advertise: one("advertise"), Voter: one("voter"),
		Peers: values["peers"], Join: values["join"], Stores: values["stores"],
	}
}

func (w *world) apply(s Step) {
	h := s.Host
	switch s.Action {
	case Install:
		h.Installed = s.Binary
		for _, d := range Daemons {
			h.change(d, func(s *State) { s.Stale = s.Running })
		}
	case Write:
		w.write(h, s.Files)
	case Certify:
		w.requireTrusted(h)
		h.Certificate = Certificate{Hosts: s.Names, Expires: w.Now.AddDate(1, 0, 0)}
	case Secure:
		w.enforced = true
	case SaveContext:
		w.ContextSaved = true
	case Admit:
		w.formed.Admitted[s.Daemon] = append(w.formed.Admitted[s.Daemon], h.Name(s.Daemon))
	case Launch, Start, Restart:
		w.start(h, s.Daemon)
	}
	w.Cluster = w.formed
}

func (w *world) write(h *Host, files []Content) {
	for _, f := range files {
		if h.Files[f.Path].Edited {
			w.t.Fatalf("%s: the edited %s is overwritten", h.SSH, f.Path)
		}
		h.Files[f.Path], h.Trust = File{Sum: Sum(f.Text)}, OwnCA
		h.LacksIssuer = h.LacksIssuer && f.Path != CAFile
		for _, d := range Daemons {
			h.change(d, func(s *State) {
				if s.Stale = s.Stale || slices.Contains(f.Restarts, d); f.Path == d.ConfigFile() {
					s.Config = configIn(f.Text)
				}
			})
		}
	}
}

func (w *world) start(h *Host, d Daemon) {
	state := h.Daemons[d]
	if h.Installed.Sum == "" || !slices.Contains(h.Certificate.Hosts, hostOf(state.Config.Advertise)) {
		w.t.Fatalf("%s: the %s starts without a binary or a certificate", h.SSH, d)
	}
	if w.formed != nil && !state.HasData && len(state.Config.Peers) > 0 {
		w.t.Fatalf("%s founds a second cluster", h.SSH)
	}
	h.change(d, func(s *State) { s.Running, s.HasData, s.Stale, s.PredatesCA = true, true, false, false })
	if w.formed == nil {
		var founders []Member
		for _, other := range w.all {
			if s := other.Daemons[Controller]; s.Running && slices.Equal(s.Config.Peers, state.Config.Peers) {
				founders = append(founders, Member{Name: s.Config.Name, Address: s.Config.Advertise})
			}
		}
		if len(founders) == len(state.Config.Peers) {
			w.formed = &Cluster{Members: map[Daemon][]Member{Controller: founders}, Admitted: map[Daemon][]string{}}
		}
	} else if _, member := w.formed.Member(d, h.Name(d)); !member {
		if !slices.Contains(w.formed.Admitted[d], h.Name(d)) {
			w.t.Fatalf("%s: the %s is not admitted", h.SSH, d)
		}
		w.formed.Members[d] = append(w.formed.Members[d], Member{Name: h.Name(d), Address: state.Config.Advertise})
		w.formed.Admitted[d] = nil
	}
}

// run performs up to limit steps of a plan.
func (w *world) run(limit int) Plan {
	w.t.Helper()
	p, err := Make(&w.Input)
	if err != nil {
		w.t.Fatal(err)
	}
	for _, s := range p.Steps[:min(limit, len(p.Steps))] {
		w.apply(s)
	}
	return p
}

const whole = 1000

func (w *world) controllers() (names []string) {
	for _, m := range w.formed.Members[Controller] {
		names = append(names, m.Name)
	}
	slices.Sort(names)
	return names
}

func TestInterruptedAndReorderedRunsConverge(t *testing.T) {
	for seed := range uint64(300) {
		random := rand.New(rand.NewPCG(seed, 0))
		w := newWorld(t, "a", "b", "c", "d", "e")
		for size := 1 + random.IntN(4); size <= len(w.all); size += 1 + random.IntN(2) {
			w.Hosts, w.Binaries[0].Sum = slices.Clone(w.all[:size]), fmt.Sprint(random.IntN(2))
			for runs := 0; len(w.run(random.IntN(8)).Steps) > 0; runs++ {
				if runs > 200 {
					t.Fatalf("seed %d does not converge: %v", seed, w.run(0).Steps)
				}
				random.Shuffle(size, func(i, j int) { w.Hosts[i], w.Hosts[j] = w.Hosts[j], w.Hosts[i] })
			}
			want := map[bool]int{true: 1, false: 3}[size < 3]
			if len(w.controllers()) != want || len(w.formed.Members[Agent]) != size || !w.enforced || !w.ContextSaved {
				t.Fatalf("seed %d, %d hosts: %+v", seed, size, w.formed)
			}
			for _, h := range w.Hosts {
				agent := h.Daemons[Agent]
				if linked := agent.Config.Voter == h.SSH; linked != slices.Contains(w.controllers(), h.SSH) ||
					agent.Stale || h.Installed.Sum != w.Binaries[0].Sum {
					t.Fatalf("seed %d: %+v", seed, h)
				}
			}
		}
	}
}

func TestRefusals(t *testing.T) {
	edit := func(h *Host, d Daemon) { h.Files[d.ConfigFile()] = File{Sum: "other", Edited: true} }
	for want, change := range map[string]func(w *world, a, b, c *Host){
		"lacks: systemd":       func(_ *world, _, _, c *Host) { c.Missing = []string{"systemd"} },
		"--binary":             func(_ *world, _, _, c *Host) { c.Platform = "linux/arm64" },
		"clock":                func(_ *world, _, _, c *Host) { c.Skew = time.Minute },
		"MiB free":             func(_ *world, _, _, c *Host) { c.FreeBytes = 1 << 20 },
		"port 7500 is in use":  func(_ *world, _, _, c *Host) { c.Listening = []string{"7500"} },
		"same host":            func(_ *world, a, _, c *Host) { c.Machine = a.Machine },
		"same name":            func(_ *world, _, _, c *Host) { c.SSH = "root@a" },
		"a cannot resolve c":   func(_ *world, a, _, _ *Host) { a.Routes = nil },
		"belongs to a cluster": func(_ *world, a, _, _ *Host) { a.Trust = ForeignCA },
		"not one of the hosts": func(w *world, _, _, _ *Host) { w.Controllers = []string{"x"} },
		"does not downgrade":   func(_ *world, a, _, _ *Host) { a.Installed.Version = "0.10.0 (abc)" },
		"none of these hosts":  func(w *world, _, _, c *Host) { w.Hosts, w.Cluster = []*Host{c}, nil },
		"has left the cluster": func(w *world, _, _, _ *Host) { w.formed.Members[Agent] = nil },
		"does not have its":    func(_ *world, _, b, _ *Host) { b.Daemons[Controller] = State{} },
		"move it away":         func(_ *world, _, _, c *Host) { edit(c, Agent) },
		"set agent.stores": func(w *world, a, _, _ *Host) {
			w.Stores = []string{"redis=redis"}
			edit(a, Agent)
		},
		"leader does not answer": func(w *world, _, b, _ *Host) { // the only controller has lost its disk
			w.Cluster, w.ContextSaved = nil, false
			b.change(Controller, func(s *State) { s.HasData, s.Running = false, false })
		},
	} {
		w := newWorld(t, "a", "b", "c")
		w.Hosts = w.all[:2]
		w.run(whole)
		w.Hosts = w.all
		change(w, w.all[0], w.all[1], w.all[2])
		if p, err := Make(&w.Input); err == nil || !strings.Contains(err.Error(), want) || len(p.Steps) > 0 {
			t.Errorf("want %q, got %v and %v", want, err, p.Steps)
		}
	}
}

func TestAdvertisedAddress(t *testing.T) {
	open := []string{"7400", "7500"}
	for name, c := range map[string]struct {
		own, peer Route
		want      string
	}{
		"a common name":         {Route{"10.0.0.1", open}, Route{"10.0.0.1", open}, "a:7500"},
		"Debian's own entry":    {Route{"127.0.1.1", open}, Route{"10.0.0.1", open}, "10.0.0.1:7500"},
		"an alias":              {Route{}, Route{}, "10.0.0.1:7500"},
		"a name behind NAT":     {Route{"192.0.2.1", open}, Route{"192.0.2.1", open}, "10.0.0.1:7500"},
		"the name of the other": {Route{"10.0.0.1", open}, Route{"10.0.0.2", open}, "10.0.0.1:7500"},
	} {
		w := newWorld(t, "a", "b")
		for i, route := range []Route{c.own, c.peer} {
			w.all[i].Routes = map[string]Route{"a": route, "b": {"10.0.0.2", open}, "10.0.0.1": {"10.0.0.1", open}}
		}
		w.run(whole)
		if got := w.all[0].Daemons[Agent].Config; got.Advertise != c.want || got.Name != "a" {
			t.Errorf("%s: got %+v, want %s", name, got, c.want)
		}
	}
}

func TestRepeatedRuns(t *testing.T) {
	w := newWorld(t, "a", "b")
	expect := func(want string) {
		t.Helper()
		if got := fmt.Sprint(w.run(whole).Steps); got != "["+want+"]" {
			t.Errorf("got  %s\nwant [%s]", got, want)
		}
	}
	w.Stores = []string{"postgresql=postgresql"}
	w.run(whole)
	if !slices.Equal(w.controllers(), []string{"b"}) {
		t.Errorf("controllers: %v", w.controllers())
	}
	w.Stores = nil
	expect("")

	w.Stores, w.Hosts = []string{"redis=redis"}, w.all[:1]
	expect("a: write agent.yaml a: restart the agent")
	if got := w.all[0].Daemons[Agent].Config.Stores; len(got) != 2 {
		t.Errorf("stores: %v", got)
	}

	w.Stores, w.Hosts, w.Binaries[0].Sum = nil, w.all, "second"
	w.all[0].Files[Agent.ConfigFile()] = File{Sum: "other", Edited: true}
	w.all[0].Package = "dpkg"
	expect("b: install naradctl-plane 0.9.0 b: restart the controller b: restart the agent")

	w.Now = now.AddDate(0, 11, 15)
	expect("a: issue a certificate for a b: issue a certificate for b")

	w.Cluster = nil
	w.all[1].change(Controller, func(s *State) { s.Running = false })
	expect("b: start the controller wait for a leader")

	w.Hosts = w.all[:1]
	want := "out of the cluster\n  choice: naradctl-plane setup a --controllers a --context default\n" +
		"  choice: naradctl-plane cluster settings set min_voters=1 --context default\n" +
		"  choice: naradctl-plane cluster decommission b --wait --context default"
	if notes := cmdline.Join(w.run(whole).Notes, "\n").String(); !strings.Contains(notes, want) ||
		strings.Contains(notes, "run:") {
		t.Errorf("notes:\n%s", notes)
	}
}

func TestMergeStoresKeepsOptionsUnlessOthersAreGiven(t *testing.T) {
	have := []string{"redis=redis?port=1", "pg=postgresql?port=2", "files=exec:a"}
	got := mergeStores(have, []string{"redis=redis", "pg=postgresql?port=3", "files=exec:b", "new=redis"})
	want := []string{"redis=redis?port=1", "pg=postgresql?port=3", "files=exec:b", "new=redis"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
