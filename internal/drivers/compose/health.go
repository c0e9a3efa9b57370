package compose

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/backoff"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/drivers/compose/engine"
	"github.com/naradctl/naradctl-plane/internal/drivers/contract"
	"github.com/naradctl/naradctl-plane/internal/host/openfiles"
)

const (
	// minUptime is how long a container without a health check must run to count as started. One that has already
	// crashed needs three times as long.
	minUptime = time.Second
	// listenPatience is how long a container without a health check may take to listen on its ports again. It then
	// counts as started, and the leader's check reports the port.
	listenPatience = 2 * time.Minute
	// restartPatience is how long a container may keep crashing once its dependencies are up.
	restartPatience = 30 * time.Second
	// checkPause separates the driver's own runs of a health check.
	checkPause = 200 * time.Millisecond
	// locateTime bounds a search for the project's containers.
	locateTime = 5 * time.Second
	// rememberTime is the part of a probe's time that may go into updating the record.
	rememberTime = 3 * time.Second
	logLines     = 8
)

// The engines' defaults for a health check.
const (
	defaultCheckInterval = 30 * time.Second
	defaultCheckTimeout  = 30 * time.Second
	defaultCheckRetries  = 3
)

// checkBudget returns how long the engine lets a check fail before it calls a new container unhealthy.
func checkBudget(h engine.Healthcheck) time.Duration {
	retries := time.Duration(cmp.Or(h.Retries, defaultCheckRetries))
	return h.StartPeriod + retries*cmp.Or(h.Interval, defaultCheckInterval) + cmp.Or(h.Timeout, defaultCheckTimeout)
}

// await waits until a newly started container reaches the goal g. ports are the ports that the service listened on
// before the stop. Restarts are tolerated until restartPatience after dependenciesSettled becomes true.
func (d *Driver) await(
	ctx context.Context, c container, g startGoal, ports []uint16, dependenciesSettled func() bool,
) (err error) {
	restarts, patientSince := c.RestartCount, time.Now()
	lastExit := 0
	for g != launched {
		if c.Container, err = d.engine.Inspect(ctx, c.id()); err != nil {
			return err
		}
		if !dependenciesSettled() {
			patientSince = time.Now()
		}
		lastExit = cmp.Or(c.State.ExitCode, lastExit)
		crashed, uptime := c.RestartCount > restarts, time.Since(c.State.StartedAt)
		switch check := c.Config.Healthcheck; {
		case g == keepsRunning && c.finished(), g == completes && !c.State.Running && c.State.ExitCode == 0:
			return nil
		case !c.runs() && !c.restarts():
			return d.withLog(ctx, c, fmt.Errorf("exited with code %d", c.State.ExitCode))
		case (!c.runs() || crashed && uptime < minUptime) && time.Since(patientSince) > restartPatience:
			return d.withLog(ctx, c, keepsExiting(lastExit))
		case !c.runs() || g == completes:
		case g == passesCheck && check.Command() != nil:
			failure := d.runCheck(ctx, c)
			if failure == nil {
				return nil
			}
			if c.State.Health.Status == "unhealthy" || uptime > checkBudget(check) {
				return d.withLog(ctx, c, failure)
			}
			backoff.Sleep(ctx, checkPause)
		case uptime < listenPatience && !c.serves(ports):
		case uptime >= 3*minUptime, uptime >= minUptime && !crashed:
			return nil
		}
		if !backoff.Sleep(ctx, pollInterval) {
			return fmt.Errorf("it has not finished starting: %w", ctx.Err())
		}
	}
	return nil
}

// serves reports whether the container listens on all of the ports that it still publishes.
func (c container) serves(ports []uint16) bool {
	served := c.servedPorts()
	return !slices.ContainsFunc(ports, func(port uint16) bool {
		return c.publishes(port) && !slices.Contains(served, port)
	})
}

// keepsExiting describes a crash loop. Podman restarts a container so fast that its exit code may never be seen.
func keepsExiting(code int) error {
	if code == 0 {
		return errors.New("keeps exiting")
	}
	return fmt.Errorf("keeps exiting with code %d", code)
}

// runCheck runs a container's health check once.
func (d *Driver) runCheck(ctx context.Context, c container) error {
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(c.Config.Healthcheck.Timeout, defaultCheckTimeout))
	defer cancel()
	code, output, err := d.engine.Exec(ctx, c.id(), c.Config.Healthcheck.Command())
	if err != nil {
		return fmt.Errorf("fails its health check: %w", err)
	}
	if code != 0 {
		return fmt.Errorf("fails its health check with code %d (%s)", code, cluster.Excerpt(lastLines(output, 1)))
	}
	return nil
}

// withLog names a container in its error, and adds the end of its log.
func (d *Driver) withLog(ctx context.Context, c container, cause error) error {
	log, _ := d.engine.Log(ctx, c.id(), logLines) // some log drivers cannot be read
	if log = cluster.Excerpt(log); log != "" {
		return fmt.Errorf("container %s %w; its log ends with: %s", c.summary.Name(), cause, log)
	}
	return fmt.Errorf("container %s %w", c.summary.Name(), cause)
}

// checkStillUp returns an error if a container that had reached its goal has exited since.
func (d *Driver) checkStillUp(ctx context.Context, c container) (err error) {
	if c.Container, err = d.engine.Inspect(ctx, c.id()); err != nil || c.runs() || c.finished() {
		return err
	}
	return d.withLog(ctx, c, fmt.Errorf("exited with code %d", c.State.ExitCode))
}

// Probe implements driver.Prober.
func (d *Driver) Probe(ctx context.Context, part driver.Partition) error {
	p, err := d.find(ctx, part.Directory)
	if err != nil {
		return err
	}
	if p.Conversion != nil {
		return fmt.Errorf("its volumes are being converted: if that was interrupted, repeat %q",
			d.convertCommand(p.dir))
	}
	c, _ := d.recentConfig(ctx, p) // the project keeps running while its files are being edited
	if d.outdated(p, c, time.Now()) && !isLocked(p.dir) {
		ctx, cancel := context.WithTimeout(ctx, rememberTime)
		defer cancel()
		d.remember(ctx, p.dir, false)
	}
	return p.checkHealth(c, time.Now())
}

// checkHealth returns the first problem of the project's services. c may be nil.
func (p *project) checkHealth(c *config, now time.Time) error {
	if !p.runs() {
		return errors.New("no container of the project runs")
	}
	for _, one := range p.containers {
		var s service
		if c != nil {
			var exists bool
			if s, exists = c.Services[one.service()]; !exists {
				continue // left from an earlier version of the files
			}
		}
		problem := misplacedMount(one, s)
		switch {
		case p.interrupted(one):
			problem = "ran before the project's latest outage, and has not started again"
		case one.finished(), !one.State.Running && len(s.Profiles) > 0:
			continue
		case !one.State.Running:
			problem = fmt.Sprintf("has exited with code %d", one.State.ExitCode)
		case one.State.Paused:
			problem = "is paused"
		case one.State.Health.Status == "unhealthy":
			problem = "fails its health check"
		case one.condition(now) == unstable:
			problem = "keeps restarting"
		}
		if problem != "" {
			return fmt.Errorf("service %s %s", one.service(), problem)
		}
	}
	if c == nil {
		return nil
	}
	observed := p.observed(now)
	for _, name := range c.selection(p.Services) {
		was, known := p.Services[name]
		if known && was.Condition != stopped && observed[name].Replicas == 0 && len(c.Services[name].Profiles) == 0 {
			return fmt.Errorf("service %s has no container", name)
		}
	}
	return nil
}

// misplacedMount describes a mount of a container that is not the bind mount that its service declares, or returns "".
func misplacedMount(c container, s service) string {
	for _, want := range s.Volumes {
		i := slices.IndexFunc(c.Mounts, want.sameTarget)
		if want.Type == "bind" && i >= 0 && resolve(c.Mounts[i].Source) != resolve(want.Source) {
			return fmt.Sprintf("has %s at %s, but the project's files say %s",
				cmp.Or(c.Mounts[i].Name, c.Mounts[i].Source), want.Target, want.Source)
		}
	}
	return ""
}

// Locate implements contract.Containers.
func (d *Driver) Locate(dir string) (out contract.Running, _ error) {
	ctx, cancel := context.WithTimeout(context.Background(), locateTime)
	defer cancel()
	p, err := d.find(ctx, dir)
	if errors.Is(err, errEngineStopped) {
		return out, nil
	}
	if err != nil {
		return out, err
	}
	out.Incomplete, out.LeftAloneUntil = slices.ContainsFunc(p.containers, p.interrupted), p.leftAloneUntil()
	out.Converting = (p.Conversion != nil || p.Stopping) && isLocked(dir)
	for _, c := range p.containers {
		if c.runs() && c.State.Pid != 0 {
			out.Processes = append(out.Processes, openfiles.Find(c.State.Pid))
		}
	}
	out.Name = "the Compose project " + p.Project
	// A port on loopback serves a proxy on the same host, whose short connections would never show that it is reached.
	out.Listeners = slices.DeleteFunc(p.listeners(), func(a netip.AddrPort) bool { return a.Addr().IsLoopback() })
	out.UDP = p.addresses("udp", openfiles.Process.UDPListeners)
	return out, nil
}

// listeners returns the TCP addresses of the project on the host's network.
func (p *project) listeners() []netip.AddrPort {
	return p.addresses("tcp", func(process openfiles.Process) []netip.AddrPort {
		found, _ := process.TCPListeners() // it may have exited
		return found
	})
}

// addresses returns the published ports of a protocol, and those that processes on the host's network have bound.
func (p *project) addresses(protocol string, bound func(openfiles.Process) []netip.AddrPort) []netip.AddrPort {
	var addresses []netip.AddrPort
	for _, c := range p.containers {
		if !c.runs() {
			continue
		}
		for _, port := range c.summary.Ports {
			if port.PublicPort != 0 && port.Type == protocol {
				addresses = append(addresses, netip.AddrPortFrom(parseAddress(port.IP), port.PublicPort))
			}
		}
		if c.HostConfig.NetworkMode == "host" {
			for _, process := range openfiles.Find(c.State.Pid).Companions() {
				addresses = append(addresses, bound(process)...)
			}
		}
	}
	slices.SortFunc(addresses, netip.AddrPort.Compare)
	return slices.Compact(addresses)
}

// parseAddress parses the address of a published port, where an empty one means all.
func parseAddress(text string) netip.Addr {
	if address, err := netip.ParseAddr(text); err == nil {
		return address
	}
	return netip.IPv4Unspecified()
}

// NoteServers implements contract.Hooks.
func (d *Driver) NoteServers(part driver.Partition, _ []openfiles.Process) {
	ctx, cancel := context.WithTimeout(context.Background(), locateTime)
	defer cancel()
	d.remember(ctx, part.Directory, true)
}
