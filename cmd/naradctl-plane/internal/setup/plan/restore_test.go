package plan

import (
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
)

func TestNewest(t *testing.T) {
	own := func(id string, term, revision uint64) Backup {
		return Backup{Cluster: id, Origin: "a", Term: term, Revision: revision, Granted: true}
	}
	empty := Backup{Cluster: "x", Origin: "x", Term: 9, Revision: 900}
	other := Backup{Cluster: "y", Origin: "y", Granted: true}
	for name, c := range map[string]struct {
		backups   []Backup
		fromSetup bool
		want      int
		fails     bool
	}{
		"none":                           {want: -1},
		"a survivor is ahead":            {backups: []Backup{own("a", 2, 10), own("a", 2, 11)}, want: 1},
		"a deposed leader":               {backups: []Backup{own("a", 3, 10), own("a", 2, 12)}},
		"an older version knows no term": {backups: []Backup{own("a", 3, 10), own("a", 0, 12)}, want: 1},
		"an earlier restore":             {backups: []Backup{own("a", 7, 10), own("b", 2, 1e15)}, want: 1},
		"a controller started empty":     {backups: []Backup{empty, own("a", 2, 10)}, want: 1},
		"only that one":                  {backups: []Backup{empty}, fromSetup: true, want: -1},
		"a cluster without grants":       {backups: []Backup{empty}},
		"two clusters":                   {backups: []Backup{own("a", 2, 10), other}, want: -1, fails: true},
	} {
		if got, err := Newest(c.backups, c.fromSetup); got != c.want || (err != nil) != c.fails {
			t.Errorf("%s: %d, %v", name, got, err)
		}
	}
}

// survivor returns a host that setup has configured, whose agent runs.
func survivor(name string) *Host {
	return &Host{
		SSH: name, Installed: Binary{Sum: "installed", Version: "0.6.0"}, Trust: OwnCA,
		Files:       map[string]File{CAFile: {Sum: Sum("")}, Agent.ConfigFile(): {Sum: "old"}},
		Certificate: Certificate{Hosts: []string{name}},
		Listening:   []string{Controller.Port()},
		Daemons: map[Daemon]State{
			Agent: {Config: Config{Name: name, Advertise: name + ":7500"}, HasData: true, Running: true},
		},
	}
}

func TestRestorePlans(t *testing.T) {
	members := func(port string, names ...string) (out []Member) {
		for _, name := range names {
			out = append(out, Member{Name: name, Address: name + ":" + port})
		}
		return out
	}
	for name, c := range map[string]struct {
		hosts, controllers, resumed []string
		voters                      uint32
		start, note                 string
	}{
		"the former host is preferred": {
			hosts: []string{"a", "b", "c"}, controllers: []string{"b"},
			start: "b: start the controller; wait for a leader",
		},
		"the controller's host is gone": {
			hosts: []string{"a", "c"}, controllers: []string{"b"},
			start: "a: start the controller; wait for a leader; a: start the agent; c: start the agent",
			note:  "choice: naradctl-plane cluster members forget b --accept-loss",
		},
		"too few hosts": {
			hosts: []string{"a", "b"}, controllers: []string{"a", "b", "c"}, voters: 3,
			start: "a: start the controller; wait for a leader; b: admit the controller; b: start the controller",
			note:  "had 3 controllers, and now has 2",
		},
		"a node joined after the backup": {
			hosts: []string{"a", "b", "d"}, controllers: []string{"b"},
			start: "b: start the controller; wait for a leader; d: admit the agent",
		},
		"resumed": {
			hosts: []string{"a", "b"}, controllers: []string{"b"}, resumed: []string{"b", "a"},
			start: "a: admit the controller; a: start the controller",
		},
	} {
		in := &Input{Context: "default"}
		for _, host := range c.hosts {
			h := survivor(host)
			if host == c.controllers[0] || c.voters > 0 || len(c.resumed) > 0 {
				state := h.Daemons[Agent]
				state.Config.Voter = host
				h.Daemons[Agent] = state
			}
			in.Hosts = append(in.Hosts, h)
		}
		p, err := MakeRestore(in, RestoreInput{Resumed: c.resumed, Backup: Backup{
			Controllers: members("7400", c.controllers...), Nodes: members("7500", "a", "b", "c"),
			Recovery: cluster.Recovery{Voters: c.voters},
		}})
		var steps []string
		for _, s := range p.Start {
			steps = append(steps, s.String())
		}
		notes := cmdline.Join(p.Notes, "\n").String()
		if got := strings.Join(steps, "; "); err != nil || got != c.start || !strings.Contains(notes, c.note) ||
			strings.Contains(notes, "run:") {
			t.Errorf("%s: %v\n%s\n%s", name, err, got, notes)
		}
	}
}

func TestALeaderWithoutItsDataIsRefused(t *testing.T) {
	in := &Input{Context: "default", Hosts: []*Host{survivor("a")}, Cluster: &Cluster{}}
	if err := in.CheckLeader(false); err == nil || !strings.Contains(err.Error(), "setup a --restore") {
		t.Errorf("without nodes: %v", err)
	}
	in.Cluster.Members = map[Daemon][]Member{Agent: {{Name: "b"}}}
	if in.CheckLeader(true) == nil || in.CheckLeader(false) != nil {
		t.Error("with a node, only the workstation's lost grant is proof")
	}
	if in.Cluster.Granted = true; in.CheckLeader(true) != nil {
		t.Error("a leader with grants is refused")
	}
}
