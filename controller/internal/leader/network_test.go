package leader

import (
	"context"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// firewall is a fault of a lab's network. Controller ctl-N and node nN share host N.
type firewall struct {
	// drops reports whether a new connection from a controller's host to a daemon on another host fails.
	drops func(from byte, to Daemon) bool
	// cutsOld makes the established connections between controllers fail too.
	cutsOld bool
	// sick and older list the hosts whose controllers have a failing disk, and an older version.
	sick, older string
}

func hostOfDaemon(d Daemon) byte { return d.String()[len(d.String())-1] }

func noInbound(_ byte, to Daemon) bool    { return hostOfDaemon(to) == '1' }
func noOutbound(from byte, _ Daemon) bool { return from == '1' }

// inFirewalledLab runs fn with three controllers, five nodes and a topic. apply replaces the fault.
func inFirewalledLab(t *testing.T, fn func(l *lab, apply func(firewall))) {
	var current atomic.Pointer[firewall]
	var controllers atomic.Pointer[[]cluster.Controller]
	current.Store(new(firewall))
	passes := func(from byte, to Daemon) bool {
		f := current.Load()
		return f.drops == nil || from == hostOfDaemon(to) || !f.drops(from, to)
	}
	inLabWith(t, 3, func(cfg *Config) {
		own := hostOfDaemon(Daemon{Controller: cfg.Name})
		cfg.Dial = func(ctx context.Context, d Daemon) (cluster.Expiry, error) {
			if !passes(own, d) {
				<-ctx.Done()
			}
			return cluster.Expiry{}, ctx.Err()
		}
		cfg.DialFrom = func(ctx context.Context, address string, daemons []Daemon) (reached []bool, _ bool, _ error) {
			if controllers.Load() == nil {
				return nil, false, nil
			}
			c, _ := find(*controllers.Load(), func(c cluster.Controller) bool { return c.Address == address })
			f, peer := current.Load(), Daemon{Controller: c.Name}
			if f.cutsOld && !passes(own, peer) {
				<-ctx.Done()
			}
			if ctx.Err() != nil || strings.IndexByte(f.older, hostOfDaemon(peer)) >= 0 {
				return nil, false, ctx.Err()
			}
			for _, d := range daemons {
				reached = append(reached, passes(hostOfDaemon(peer), d))
			}
			if slices.Contains(reached, false) {
				<-time.After(dialTimeout)
			}
			return reached, strings.IndexByte(f.sick, hostOfDaemon(peer)) < 0, nil
		}
	}, func(l *lab) {
		controllers.Store(new(l.state().Controllers))
		l.register("n1", 1, "ctl-1")
		l.start("n1")
		l.join("n2", "n3", "n4", "n5")
		l.topic("t", 20)
		l.pass(time.Minute)
		fn(l, func(f firewall) { current.Store(&f) })
	})
}

func (l *lab) currentTerm() uint64 { return l.leader().backend.Status().Term }

func TestLeaderHandsOverOnlyToABetterNetwork(t *testing.T) {
	agents := func(_ byte, to Daemon) bool { return to.Node != "" }
	controllers := func(_ byte, to Daemon) bool { return to.Node == "" }
	either := func(a, b func(byte, Daemon) bool) func(byte, Daemon) bool {
		return func(from byte, to Daemon) bool { return a(from, to) || b(from, to) }
	}
	oneLink := func(from byte, to Daemon) bool { return from == '1' && to.Node == "n4" }
	follower := func(from byte, to Daemon) bool { return from == '2' || hostOfDaemon(to) == '2' }
	followersToAgents := func(from byte, to Daemon) bool { return from != '1' && to.Node != "" }
	for name, c := range map[string]struct {
		firewall
		leader    cluster.ControllerName // after 18 s
		elections uint64                 // in total
	}{
		"no inbound":                    {firewall{drops: noInbound}, "ctl-2", 1},
		"no outbound":                   {firewall{drops: noOutbound}, "ctl-2", 1},
		"both":                          {firewall{drops: either(noInbound, noOutbound)}, "ctl-2", 1},
		"no peer answers":               {firewall{drops: noOutbound, cutsOld: true}, "ctl-2", 1},
		"a successor is sick":           {firewall{drops: noInbound, sick: "2"}, "ctl-3", 1},
		"a successor is older":          {firewall{drops: noOutbound, older: "2"}, "ctl-3", 1},
		"no inbound, firewalled agents": {firewall{drops: either(noInbound, agents)}, "ctl-2", 1},
		"firewalled agents":             {firewall{drops: agents}, "ctl-1", 0},
		"the same with older peers":     {firewall{drops: agents, older: "23"}, "ctl-1", 0},
		"firewalled controllers":        {firewall{drops: controllers}, "ctl-1", 0},
		"the same without connections":  {firewall{drops: controllers, cutsOld: true}, "ctl-1", 0},
		"one link":                      {firewall{drops: oneLink}, "ctl-1", 0},
		"a follower":                    {firewall{drops: follower}, "ctl-1", 0},
		"each has another fault":        {firewall{drops: either(noInbound, followersToAgents)}, "ctl-1", 0},
		"everything":                    {firewall{drops: either(agents, controllers), cutsOld: true}, "ctl-2", 2},
	} {
		t.Run(name, func(t *testing.T) {
			inFirewalledLab(t, func(l *lab, apply func(firewall)) {
				term := l.currentTerm()
				apply(c.firewall)
				l.pass(18 * time.Second)
				if got := l.leader().cfg.Name; got != c.leader {
					l.t.Errorf("%s leads, want %s", got, c.leader)
				}
				l.pass(5 * time.Minute)
				if got := l.currentTerm() - term; got != c.elections {
					l.t.Errorf("%d elections, want %d", got, c.elections)
				}
			})
		})
	}
}

func TestBriefNetworkFaultsCauseNoElection(t *testing.T) {
	inFirewalledLab(t, func(l *lab, apply func(firewall)) {
		term := l.currentTerm()
		for range 10 {
			apply(firewall{drops: noInbound})
			l.pass(5 * time.Second)
			apply(firewall{})
			l.pass(4 * time.Second)
		}
		if l.currentTerm() != term {
			l.t.Error("leadership has moved")
		}
	})
}

func TestUnreachableLeaderDeclaresNoNodeDead(t *testing.T) {
	inFirewalledLab(t, func(l *lab, apply func(firewall)) {
		apply(firewall{drops: noInbound, sick: "23"})
		l.agent("n4", func(a *agent) { a.silent = true })
		l.pass(2 * time.Minute)
		if l.node("n4").Status != cluster.NodeAlive {
			l.t.Fatal("the leader has declared a node dead that cannot connect to it")
		}
		apply(firewall{})
		l.pass(30 * time.Second)
		if l.node("n4").Status != cluster.NodeDead {
			l.t.Fatal("a silent node stays alive after the repair")
		}
	})
}

func TestLeaderThatCannotDialBlamesItself(t *testing.T) {
	inFirewalledLab(t, func(l *lab, apply func(firewall)) {
		l.g.Lead(2)
		l.pass(time.Minute)
		apply(firewall{drops: noOutbound, sick: "23"})
		l.g.Lead(1)
		_, err := l.leader().Nodes.Decommission(l.ctx, &planev1.DecommissionRequest{Id: "n5"})
		must(l.t, err)
		for range 12 {
			l.pass(time.Second)
			if got := l.owners(); got["n1"] > 4 {
				l.t.Fatalf("the drain goes to the leader's host: %v", got)
			}
		}
		if len(l.moving()) == 0 {
			l.t.Error("the drain has not begun")
		}
		reasons := strings.Join(l.status().GetReasons(), "\n")
		if !strings.Contains(reasons, "ctl-1: it cannot connect to 4 of 5") || strings.Contains(reasons, "reach node") {
			l.t.Errorf("the status blames the wrong hosts:\n%s", reasons)
		}
	})
}
