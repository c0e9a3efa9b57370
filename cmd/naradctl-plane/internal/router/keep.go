package router

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/naradctl/naradctl-plane/client"
	"github.com/naradctl/naradctl-plane/cmd/naradctl-plane/internal/router/forward"
	"github.com/naradctl/naradctl-plane/internal/host/kept"
	"github.com/naradctl/naradctl-plane/internal/host/textfile"
)

const (
	// bindInterval is how often a keeper tries to take addresses that the old server still holds.
	bindInterval = 20 * time.Millisecond
	// publishInterval is how often the proxy publishes the client counts.
	publishInterval = time.Second
	// routesPatience is how long a starting proxy waits for the routes before using the saved backends.
	routesPatience = 2 * time.Second
	// controllerProbeInterval is both the interval and the timeout of the proxy's check that a controller answers.
	controllerProbeInterval = 10 * time.Second
)

// Keep configures the built-in proxy to take over a service's addresses on this host once the service has moved away.
type Keep struct {
	// Node is that host's node, and Topic the service's topic.
	Node, Topic string
	// RunDir and StateDir each hold a directory with the proxy's kept.Name.
	RunDir, StateDir string
	// Hosted reports whether the local agent has the service. It is called only if the routes are missing or outdated.
	Hosted func(context.Context) bool
}

// keeper runs the proxy of --keep-address. It binds the service's old addresses only while the service is on another
// host.
type keeper struct {
	Keep
	*forwarder
	// saved is the content of the file that holds the backends across a reboot.
	saved       []string
	status      kept.Status
	publishedAt time.Time
	// cutOff means that no controller has answered the latest probe.
	cutOff atomic.Bool
}

func newKeeper(k Keep, f *forwarder) *keeper {
	f.clients, f.refused = &forward.Clients{}, &forward.Clients{}
	out := &keeper{Keep: k, forwarder: f}
	out.status = kept.Status{Node: k.Node, Topic: k.Topic, Index: f.Index, Allow: f.Allow.List(), Since: time.Now()}
	for _, l := range f.Listeners {
		out.status.Addresses = append(out.status.Addresses, l.Address)
	}
	text, _ := textfile.Read(out.savedPath()) // without it, the proxy waits for the routes
	if out.saved = strings.Fields(string(text)); len(out.saved) == len(f.Listeners) {
		f.backends = out.saved
	}
	return out
}

func (k *keeper) savedPath() string {
	return filepath.Join(k.StateDir, kept.Name(k.Topic, k.Index), "backends")
}

// unbound reports whether the proxy has backends to forward to, but has not bound its addresses yet.
func (k *keeper) unbound() bool { return k.backends != nil && k.proxy == nil }

// follow opens, repoints or closes the proxy to match the location of s, and publishes the status. s is nil without
// routes and after the service's release. The last backends then stay, because the clients have no other address.
// following means that the watch has delivered the routes, and watchErr is why the watch has ended.
func (k *keeper) follow(ctx context.Context, s *service, following bool, watchErr error) error {
	now := time.Now()
	switch {
	case s == nil || s.assignment.GetUnconfirmed():
		s = nil
	case s.owner.Node == k.Node || s.assignment.GetTarget() == k.Node:
		k.backends = nil // the service needs its addresses here, as in a rollback
	case s.route.Port != 0 && s.route.Node != k.Node:
		k.backends = k.backendsOf(s)
	}
	if (s == nil || watchErr != nil) && k.backends != nil && k.Hosted(ctx) {
		k.backends = nil // the routes are missing or outdated
	}
	var bindErr error
	if k.backends == nil {
		k.close()
	} else if k.proxy == nil {
		bindErr = k.open()
	}
	if k.proxy != nil {
		k.route(s, now)
	}
	problem := cmp.Or(bindErr, watchErr)
	return errors.Join(problem, k.save(), k.publish(following, errors.Join(problem, k.impairments(s, now)), now))
}

// impairments returns problems outside the keeper, such as unreachable controllers or backends. They appear only in the
// published status, because the keeper has nothing to retry.
func (k *keeper) impairments(s *service, now time.Time) (err error) {
	if k.cutOff.Load() {
		err = errors.New("the proxy reaches no controller, so it would not follow a move")
	}
	if k.proxy == nil {
		return err
	}
	if s != nil && s.problem != "" && !s.downWithin(k.wait, now) {
		err = errors.Join(err, fmt.Errorf("the owner %s does not confirm that it serves: %s", s.owner.Node, s.problem))
	}
	return errors.Join(k.proxy.Problem(), err)
}

// probeControllers maintains cutOff until ctx ends. The router's own watch cannot tell, because it reconnects silently.
// The probe is a watch too, so it needs no further permission.
func (k *keeper) probeControllers(ctx context.Context, c *client.Client) {
	for ctx.Err() == nil {
		round, cancel := context.WithTimeout(ctx, controllerProbeInterval)
		for _, err := range c.WatchRoutes(round, client.WatchOptions{Topics: []string{k.Topic}}) {
			k.cutOff.Store(err != nil && round.Err() != nil) // a refusal ends the router's watch too
			break
		}
		<-round.Done()
		cancel()
	}
}

func (k *keeper) save() error {
	if slices.Equal(k.saved, k.backends) {
		return nil
	}
	if _, err := replace(k.savedPath(), []byte(strings.Join(k.backends, "\n"))); err != nil {
		return fmt.Errorf("save the backends: %w", err)
	}
	k.saved = k.backends
	return nil
}

func (k *keeper) publish(following bool, problem error, now time.Time) error {
	s := k.status
	s.Backends, s.Following, s.Problem = k.backends, following, ""
	if problem != nil {
		s.Problem = problem.Error()
	}
	if now.Sub(k.publishedAt) < publishInterval && slices.Equal(s.Backends, k.status.Backends) &&
		s.Following == k.status.Following {
		return nil
	}
	s.Clients, s.Refused = k.clients.List(), k.refused.List()
	k.status, k.publishedAt = s, now
	if err := s.Publish(k.RunDir); err != nil {
		return fmt.Errorf("publish the status: %w", err)
	}
	return nil
}
