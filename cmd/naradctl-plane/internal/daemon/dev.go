package daemon

import (
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/client"
	"github.com/naradctl/naradctl-plane/cmd/naradctl-plane/internal/console"
	"github.com/naradctl/naradctl-plane/internal/config"
	"github.com/naradctl/naradctl-plane/internal/drivers"
	"github.com/naradctl/naradctl-plane/internal/telemetry"
	"github.com/naradctl/naradctl-plane/nodeagent"
)

// DevOptions describes a development cluster.
type DevOptions struct {
	DataDir     string
	Controllers int
	Agents      int
}

// nodePlaceholder stands for each agent's name in the address of a store's driver.
const nodePlaceholder = "{node}"

// agentConfig returns the configuration of the agent with index i, except for the addresses of the daemons.
func (o DevOptions) agentConfig(base config.Agent, i int) config.Agent {
	c := base
	c.NodeID = fmt.Sprintf("node-%d", i+1)
	c.DataDir = filepath.Join(o.DataDir, c.NodeID)
	c.Stores = slices.Clone(base.Stores)
	for j, entry := range c.Stores {
		c.Stores[j] = strings.ReplaceAll(entry, nodePlaceholder, c.NodeID)
	}
	return c
}

// Check validates the configuration that the agents share, and the stores of each agent. It modifies nothing.
func (o DevOptions) Check(base config.Config) error {
	base.Agent.NodeID = "node" // the default is the host's name, which need not be a valid ID
	if err := base.ValidateAgent(); err != nil {
		return err
	}
	// An external driver knows a partition only by name. If two agents shared the driver, the source of a move would
	// close the partition that the destination has opened.
	taken := map[config.Store]bool{}
	for i := range o.Agents {
		for _, s := range o.agentConfig(base.Agent, i).ParseStores() {
			if err := checkStore(s.Address); err != nil {
				return fmt.Errorf("--stores: store %s: %w", s.Name, err)
			}
			if taken[s] && isExternal(s) {
				return fmt.Errorf("--stores: each agent needs a driver of its own: put %s in the address, "+
					"as in %s=unix:/tmp/%[1]s.sock", nodePlaceholder, s.Name)
			}
			taken[s] = true
		}
	}
	return nil
}

// isExternal reports whether a store's driver runs in another process.
func isExternal(s config.Store) bool {
	return !drivers.IsBuiltIn(s.Address) && !strings.HasPrefix(strings.ToLower(s.Address), "exec:")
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
	name      string
	telemetry *telemetry.Telemetry
	run       func(ctx context.Context, started func()) error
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
	d.turnDiskMarksOff(ctx)
	// Start the agents after the controllers, which saves them a retry backoff.
	err := d.addAgents(ctx)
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
			defer flushTelemetry(ctx, p.telemetry)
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

// listenNear binds a port. If it is taken and fixed is false, it binds a free one.
func listenNear(port int, fixed bool) (net.Listener, error) {
	ln, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", port))
	if err == nil || fixed {
		return ln, err
	}
	return net.Listen("tcp", "127.0.0.1:0")
}

// telemetryOf returns the telemetry of one daemon, which reports under the same name as in a process of its own.
func (d *dev) telemetryOf(ctx context.Context, service, name string) (*telemetry.Telemetry, error) {
	return telemetry.NewMetrics(ctx, telemetryConfig(service, name, d.base), d.Log.With(zap.String(service, name)))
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
		tel, err := d.telemetryOf(ctx, "controller", c.Name)
		if err != nil {
			return err
		}
		n, err := openController(ctx, c, ln, nil, d.join, tel.Log, tel.Meters.Meter("naradplane"))
		if err != nil {
			flushTelemetry(ctx, tel)
			return startError("controller", c.DataDir, err)
		}
		n.browsers = browserGuard(d.base)
		d.parts = append(d.parts, devPart{c.Name, tel, func(ctx context.Context, started func()) error {
			return n.run(ctx, tel.Metrics, started)
		}})
	}
	return nil
}

func (d *dev) addAgents(ctx context.Context) error {
	for i := range d.Agents {
		ln, err := listenNear(7500+i, false)
		if err != nil {
			return err
		}
		c := d.agentConfig(d.base.Agent, i)
		c.Listen, c.Advertise = ln.Addr().String(), ""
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
		tel, err := d.telemetryOf(ctx, "agent", c.NodeID)
		if err == nil {
			err = n.observe(tel.Meters.Meter("naradnode"))
		}
		if err != nil {
			return errors.Join(err, n.agent.Close(), ln.Close())
		}
		n.browsers = browserGuard(d.base)
		agent := &devAgent{agentNode: n, name: c.NodeID, address: ln.Addr().String()}
		d.agents = append(d.agents, agent)
		d.parts = append(d.parts, devPart{c.NodeID, tel, func(ctx context.Context, started func()) error {
			defer agent.stopped.Store(true)
			return n.run(ctx, tel.Metrics, started)
		}})
	}
	return nil
}

// serveConsole prints the greeting and serves the web console until ctx is canceled.
func (d *dev) serveConsole(ctx context.Context) error {
	c, err := client.New(client.Options{Controllers: d.addresses, User: "console"})
	if err != nil {
		return err
	}
	defer c.Close()
	members := d.awaitAgents(ctx, c)
	if ctx.Err() != nil {
		return nil
	}
	announce := func(link string) { d.announce("web console (one-time link): %s", link) }
	stop, err := console.Start(console.Options{Client: c, Announce: announce})
	if err != nil {
		return err
	}
	defer stop()
	d.greet(ctx, c, members)
	<-ctx.Done()
	return nil
}
