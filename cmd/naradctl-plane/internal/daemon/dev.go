package daemon

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/client"
	"github.com/naradctl/naradctl-plane/cmd/naradctl-plane/internal/console"
	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/config"
	"github.com/naradctl/naradctl-plane/internal/telemetry"
	"github.com/naradctl/naradctl-plane/nodeagent"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// DevOptions describes a development cluster.
type DevOptions struct {
	DataDir     string
	Controllers int
	Agents      int
}

// Dev returns a daemon that runs controllers and agents in one process on loopback.
func Dev(o DevOptions) Main {
	return func(ctx context.Context, env *Env, c config.Config) error {
		d := &dev{Env: env, base: c, DevOptions: o}
		return d.run(ctx)
	}
}

// dev is a running development cluster.
type dev struct {
	*Env
	base config.Config
	DevOptions

	addresses []string // the controllers' addresses
	parts     []devPart
	agents    []*devAgent
}

// devAgent is an agent that a development cluster has started.
type devAgent struct {
	*agentNode
	name, address string
	stopped       atomic.Bool
}

// devPart is one controller or agent of a development cluster.
type devPart struct {
	name string
	run  func(ctx context.Context, started func()) error
}

// run starts all controllers and agents, and waits until ctx ends or one of them fails.
func (d *dev) run(ctx context.Context) error {
	ctx, end := context.WithCancel(ctx)
	defer end()
	if err := d.addControllers(ctx); err != nil {
		return err
	}
	var wg sync.WaitGroup
	failed := make(chan error, d.Controllers+d.Agents)
	d.start(ctx, end, &wg, failed)
	// Start the agents after the controllers, which saves them a retry backoff.
	err := d.addAgents()
	if err != nil {
		end()
	} else {
		d.start(ctx, end, &wg, failed)
		if ctx.Err() == nil {
			err = d.serveConsole(ctx)
			end()
		}
	}
	wg.Wait()
	close(failed)
	for e := range failed {
		err = errors.Join(err, e)
	}
	return err
}

// start runs the parts that were added and returns when all of them serve.
func (d *dev) start(ctx context.Context, end context.CancelFunc, wg *sync.WaitGroup, failed chan<- error) {
	var serving sync.WaitGroup
	for _, p := range d.parts {
		serving.Add(1)
		once := sync.OnceFunc(serving.Done)
		wg.Go(func() {
			defer once()
			err := p.run(ctx, once)
			switch {
			case errors.Is(err, nodeagent.ErrRemoved):
				d.announce("%s was decommissioned and has stopped", p.name)
			case err != nil && !(ctx.Err() != nil && errors.Is(err, context.Canceled)):
				failed <- fmt.Errorf("%s: %w", p.name, err)
				end()
			}
		})
	}
	serving.Wait()
	d.parts = nil
}

// agentsReady bounds the wait for readiness.
const agentsReady = 10 * time.Second

// awaitAgents waits until the agents accept records, so that the commands in the greeting work immediately. It returns
// the nodes whose drain continues from an earlier run: they may never become ready.
func (d *dev) awaitAgents(ctx context.Context, c *client.Client) (draining []string) {
	ctx, cancel := context.WithTimeout(ctx, agentsReady)
	defer cancel()
	list, err := c.Cluster().ListMembers(ctx, &planev1.ListMembersRequest{})
	for err != nil && backoff.Sleep(ctx, 20*time.Millisecond) {
		list, err = c.Cluster().ListMembers(ctx, &planev1.ListMembersRequest{})
	}
	for _, m := range list.GetMembers() {
		if m.GetNode().GetDraining() {
			draining = append(draining, m.GetNode().GetNodeId())
		}
	}
	for _, a := range d.agents {
		for !slices.Contains(draining, a.name) && !a.stopped.Load() && len(a.agent.Ready()) > 0 &&
			backoff.Sleep(ctx, 20*time.Millisecond) {
		}
	}
	return draining
}

// hasTopic reports whether a topic is known to exist.
func hasTopic(ctx context.Context, c *client.Client, name string) bool {
	ctx, cancel := context.WithTimeout(ctx, agentsReady)
	defer cancel()
	_, err := c.Topics().DescribeTopic(ctx, &planev1.DescribeTopicRequest{Name: name})
	return err == nil
}

// listenNear binds a port. If it is taken and fixed is false, it binds a free one.
func listenNear(port int, fixed bool) (net.Listener, error) {
	ln, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", port))
	if err == nil || fixed {
		return ln, err
	}
	return net.Listen("tcp", "127.0.0.1:0")
}

func (d *dev) addControllers(ctx context.Context) error {
	var listeners []net.Listener
	var peers []string
	for i := range d.Controllers {
		// Raft peers need the same addresses after a restart.
		ln, err := listenNear(7400+i, d.Controllers > 1)
		if err != nil {
			return fmt.Errorf("the controllers need consecutive ports starting at 7400: %w", err)
		}
		listeners = append(listeners, ln)
		d.addresses = append(d.addresses, ln.Addr().String())
		peers = append(peers, fmt.Sprintf("ctl-%d=%s", i+1, ln.Addr()))
	}
	for i, ln := range listeners {
		c := d.base.Controller
		c.Name = fmt.Sprintf("ctl-%d", i+1)
		c.Listen, c.Advertise = ln.Addr().String(), ""
		c.DataDir = filepath.Join(d.DataDir, c.Name)
		if d.Controllers > 1 {
			c.Peers = peers
		}
		meters, page, err := telemetry.NewPage(initialHistograms("controller")...)
		if err != nil {
			return err
		}
		n, err := openController(ctx, c, ln, nil, d.join, d.Log.With(zap.String("controller", c.Name)),
			meters.Meter("naradplane"))
		if err != nil {
			return startError("controller", c.DataDir, err)
		}
		n.browsers = browserGuard(d.base)
		d.parts = append(d.parts, devPart{c.Name, func(ctx context.Context, started func()) error {
			return n.run(ctx, page, started)
		}})
	}
	return nil
}

func (d *dev) addAgents() error {
	for i := range d.Agents {
		ln, err := listenNear(7500+i, false)
		if err != nil {
			return err
		}
		c := d.base.Agent
		c.NodeID = fmt.Sprintf("node-%d", i+1)
		c.Listen, c.Advertise = ln.Addr().String(), ""
		c.DataDir = filepath.Join(d.DataDir, c.NodeID)
		c.Controllers = d.addresses
		n, err := openAgent(c, ln, nil, d.Log.With(zap.String("agent", c.NodeID)))
		if errors.Is(err, nodeagent.ErrRemoved) {
			d.announce("%s was decommissioned in an earlier run and is not started (its data: %s)", c.NodeID, c.DataDir)
			if err := ln.Close(); err != nil {
				return err
			}
			continue
		}
		if err != nil {
			return errors.Join(startError("agent", c.DataDir, err), ln.Close())
		}
		meters, page, err := telemetry.NewPage(initialHistograms("agent")...)
		if err == nil {
			err = n.observe(meters.Meter("naradnode"))
		}
		if err != nil {
			return errors.Join(err, n.agent.Close(), ln.Close())
		}
		n.browsers = browserGuard(d.base)
		agent := &devAgent{agentNode: n, name: c.NodeID, address: ln.Addr().String()}
		d.agents = append(d.agents, agent)
		d.parts = append(d.parts, devPart{c.NodeID, func(ctx context.Context, started func()) error {
			defer agent.stopped.Store(true)
			return n.run(ctx, page, started)
		}})
	}
	return nil
}

// program returns the name that the binary was invoked with, so that printed commands can be pasted.
func program() string {
	if name := os.Args[0]; strings.HasSuffix(name, "naradctl-plane") && !strings.ContainsAny(name, " \t'\"") {
		return name
	}
	return "naradctl-plane"
}

// serveConsole prints the greeting and serves the web console until ctx is canceled.
func (d *dev) serveConsole(ctx context.Context) error {
	c, err := client.New(client.Options{Controllers: d.addresses, User: "console"})
	if err != nil {
		return err
	}
	defer c.Close()
	draining := d.awaitAgents(ctx, c)
	if ctx.Err() != nil {
		return nil
	}
	announce := func(link string) { d.announce("web console (one-time link): %s", link) }
	stop, err := console.Start(console.Options{Client: c, Announce: announce})
	if err != nil {
		return err
	}
	defer stop()
	d.greet(draining, hasTopic(ctx, c, "orders"))
	<-ctx.Done()
	return nil
}

// greet prints the daemons, and commands that work in the cluster's current state.
func (d *dev) greet(draining []string, hasOrders bool) {
	addr := ""
	if d.addresses[0] != "127.0.0.1:7400" {
		addr = " --addr " + strings.Join(d.addresses, ",")
	}
	for i, a := range d.addresses {
		d.announce("controller ctl-%d listening on %s", i+1, a)
	}
	var staying []string
	for _, a := range d.agents {
		switch {
		case a.stopped.Load():
		case slices.Contains(draining, a.name):
			d.announce("agent %s listening on %s; its decommission continues", a.name, a.address)
		default:
			d.announce("agent %s listening on %s", a.name, a.address)
			staying = append(staying, a.name)
		}
	}
	var commands, hint string
	suggest := func(before, command, after string) {
		commands += "  " + before + program() + " " + command + addr + after + "\n"
	}
	if !hasOrders {
		suggest("", "topic create orders --partitions 6", "")
	}
	suggest("seq 100000 | ", "produce orders", "")
	if len(staying) > 1 {
		// The last node leaves, so that port 7500 keeps serving.
		suggest("", "cluster decommission "+staying[len(staying)-1]+" --wait --yes", "")
	} else {
		hint = fmt.Sprintf("A decommission needs another node: restart with --agents %d.\n", d.Agents+1)
	}
	suggest("", "cluster moves --history", "")
	suggest("", "consume orders --group me --ack", " | wc -l")
	d.announce("\nReady. In another terminal:\n\n%s\n%sPress Ctrl-C to stop. The data is kept in %s.",
		commands, hint, d.DataDir)
}
