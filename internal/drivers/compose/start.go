package compose

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/internal/backoff"
)

const (
	pollInterval = 100 * time.Millisecond
	// quietTime is how long stopped containers must be left alone before they are started. Otherwise the agent would
	// interfere with an operator's "compose up" that is replacing them.
	quietTime = 5 * time.Second
)

// upOptions keep "compose up" from using the network, from replacing a container, and from adding services.
var upOptions = []string{"--no-deps", "--no-recreate", "--no-build", "--pull", "never"}

// Start implements contract.Hooks. It returns once every service is as it was before the latest stop.
func (d *Driver) Start(ctx context.Context, part driver.Partition) error {
	unlock, err := lock(ctx, part.Directory)
	if err != nil {
		return err
	}
	defer unlock()
	p, err := d.findQuiet(ctx, part.Directory)
	if err == nil && p.Conversion != nil {
		if err := d.finishConversion(ctx, p, io.Discard); err != nil && p.Conversion != nil {
			return fmt.Errorf("finish the conversion of the project's volumes: %w", err)
		}
		p, err = d.find(ctx, p.dir)
	}
	if err != nil {
		return err
	}
	return d.start(ctx, p)
}

// findQuiet is find, after waiting for a user who seems to be stopping, starting or replacing the containers.
func (d *Driver) findQuiet(ctx context.Context, dir string) (*project, error) {
	for end := time.Now().Add(downTime + 3*quietTime); ; {
		p, err := d.find(ctx, dir)
		if err != nil || p.Stopping || time.Now().After(end) || !p.inFlux() {
			return p, err
		}
		if !backoff.Sleep(ctx, quietTime/10) {
			return nil, ctx.Err()
		}
	}
}

func (p *project) inFlux() bool {
	if len(p.containers) == 0 {
		return time.Now().Before(p.leftAloneUntil())
	}
	if p.runs() && !slices.ContainsFunc(p.containers, p.interrupted) {
		return false
	}
	return slices.ContainsFunc(p.containers, func(c container) bool {
		return time.Since(c.State.FinishedAt) < quietTime || time.Since(time.Unix(c.summary.Created, 0)) < quietTime
	})
}

// start creates the missing containers, and starts the services in dependency order. The caller holds the directory's
// lock.
//
// Compose would wait for the engine's first health check, which may come only after a whole interval. So it starts one
// service at a time here, and the driver runs the checks.
func (d *Driver) start(ctx context.Context, p *project) error {
	c, err := d.recentConfig(ctx, p)
	if err == nil {
		err = p.checkName(c.Name)
	}
	if err != nil {
		return err
	}
	recorded := p.known(time.Now())
	names := c.selection(recorded)
	if len(names) == 0 {
		return fmt.Errorf("the project in %s has no service to start", p.dir)
	}
	observed := p.observed(time.Now())
	if slices.ContainsFunc(names, func(name string) bool { return observed[name].Replicas == 0 }) {
		if err := d.checkVariables(ctx, p, c); err != nil {
			return err
		}
	}
	d.claimSubnets(ctx, c, names)
	options := slices.Clone(upOptions)
	for _, name := range names {
		if n := recorded[name].Replicas; n > 1 {
			options = append(options, "--scale", fmt.Sprintf("%s=%d", name, n))
		}
	}
	if _, err := d.compose(ctx, c, slices.Concat([]string{"up", "--no-start"}, options, names)...); err != nil {
		return err
	}
	if p, err = d.find(ctx, p.dir); err != nil {
		return err
	}
	if err := d.startServices(ctx, p, c, goalsOf(c, names, recorded)); err != nil {
		return err
	}
	d.killed.Delete(p.dir)
	if now, err := d.find(ctx, p.dir); err == nil {
		for _, one := range now.containers {
			if one.finished() { // a one-shot service that was recorded while it ran
				recorded[one.service()] = serviceState{Replicas: recorded[one.service()].Replicas, Condition: stopped}
			}
		}
	}
	p.Services, p.Killed, p.Stopping, p.Home = recorded, nil, false, c.in.Home
	_ = p.write(p.dir) // the project runs, and the next stop writes the state again
	return nil
}

// startGoal is the condition that a starting service must reach.
type startGoal int

const (
	launched startGoal = iota
	keepsRunning
	passesCheck
	completes
)

// goalsOf returns the goal of each selected service: its recorded condition, or more if another service needs that.
func goalsOf(c *config, names []string, recorded map[string]serviceState) map[string]startGoal {
	goals := map[string]startGoal{}
	for _, name := range names {
		switch was, known := recorded[name]; {
		case was.Condition == healthy:
			goals[name] = passesCheck
		case was.Condition == running, !known:
			goals[name] = keepsRunning
		default:
			goals[name] = launched
		}
	}
	for _, name := range names {
		for other, dep := range c.Services[name].DependsOn {
			if dep.required() && dep.Condition == whenHealthy {
				goals[other] = max(goals[other], passesCheck)
			} else if dep.required() && dep.Condition == whenCompleted {
				goals[other] = completes
			}
		}
	}
	return goals
}

// startup is the progress of one service. err may be read once done is closed.
type startup struct {
	launched, done chan struct{}
	err            error
}

// errDependency marks a service that was not started because of another one, whose error explains the failure.
var errDependency = errors.New("a dependency has failed")

// startServices starts each service as soon as its dependencies allow. A failed service blocks only its dependents, and
// the rest of the project still starts.
func (d *Driver) startServices(ctx context.Context, p *project, c *config, goals map[string]startGoal) error {
	startups := map[string]*startup{}
	for name := range goals {
		startups[name] = &startup{launched: make(chan struct{}), done: make(chan struct{})}
	}
	var group sync.WaitGroup
	var first error
	var once sync.Once
	for name, s := range startups {
		group.Go(func() {
			defer close(s.done)
			s.err = d.startService(ctx, p, c, name, goals[name], startups)
			if s.err != nil && !errors.Is(s.err, errDependency) {
				once.Do(func() { first = fmt.Errorf("service %s: %w", name, s.err) })
			}
		})
	}
	group.Wait()
	if first != nil {
		return first
	}
	// A service may have failed while others were still starting.
	for _, one := range p.containers {
		if g := goals[one.service()]; g == keepsRunning || g == passesCheck {
			first = cmp.Or(first, d.checkStillUp(ctx, one))
		}
	}
	return first
}

func (d *Driver) startService(
	ctx context.Context, p *project, c *config, name string, g startGoal, startups map[string]*startup,
) error {
	launch := sync.OnceFunc(func() { close(startups[name].launched) })
	defer launch()
	var others []*startup
	for other, dep := range c.Services[name].DependsOn {
		s := startups[other]
		if s == nil {
			continue
		}
		others = append(others, s)
		if <-s.launched; dep.Condition == whenHealthy || dep.Condition == whenCompleted {
			if <-s.done; s.err != nil && dep.required() {
				return errDependency
			}
		}
	}
	own := slices.DeleteFunc(slices.Clone(p.containers), func(one container) bool { return one.service() != name })
	args := slices.Concat([]string{"up", "--detach"}, upOptions,
		[]string{"--scale", fmt.Sprintf("%s=%d", name, len(own)), name})
	if _, err := d.compose(ctx, c, args...); err != nil {
		return err
	}
	launch()
	dependenciesDone := func() bool {
		return !slices.ContainsFunc(others, func(s *startup) bool { return !isClosed(s.done) })
	}
	for _, one := range own {
		if err := d.await(ctx, one, g, p.Services[name].Ports, dependenciesDone); err != nil {
			return err
		}
	}
	return nil
}

func isClosed(c chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}
