package access

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"

	"connectrpc.com/connect/v2"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/cmdline"
	"github.com/naradctl/naradctl-plane/internal/rpc/rest"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// Guard checks the requests of one daemon. It is safe for concurrent use.
type Guard struct {
	// Access returns the current access list.
	Access func() cluster.Access
	// Controllers and Nodes return the addresses of all members, and Node returns the address of a single node. The
	// addresses determine which callers are daemons, and must therefore never come from a request.
	Controllers, Nodes func() []string
	Node               func(cluster.NodeID) (address string, ok bool)
	// Available, if set, returns an error while the daemon may serve only probes and metrics.
	Available func() error
	// Outdated, if set, returns an error while the access list may lack recent grants. That error replaces a refusal,
	// so that the caller asks another daemon.
	Outdated func() error

	nodes atomic.Pointer[nodeHosts]
}

// Tokens reports whether any token exists.
func (g *Guard) Tokens() bool {
	return slices.ContainsFunc(g.Access().Grants, func(x cluster.Grant) bool { return x.TokenHash != "" })
}

func (g *Guard) available() error {
	if g.Available == nil {
		return nil
	}
	return g.Available()
}

// Wrap passes authorized requests to next and refuses the others.
func (g *Guard) Wrap(routes Table, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		c, err := g.check(r, routeOf(routes, r))
		if err == errUnlisted {
			rest.WriteNoRoute(w, r, routes.methodsAt(r))
			return
		}
		if err != nil || c.unrecognizedHost() {
			// A connection keeps the certificate of its handshake. The peer may have a new one by now.
			w.Header().Set("Connection", "close")
		}
		if err == errNotForwarder {
			w.Header().Set(ForwarderRefusedHeader, "1")
		}
		if err != nil && g.Outdated != nil {
			err = cmp.Or(g.Outdated(), err)
		}
		if err != nil {
			rest.WriteError(w, r, wire.ErrorToConnect(err))
			return
		}
		if c.route.name == watchRoutes {
			c.purpose = routes.requests[r.Header.Get(purposeHeader)]
		}
		next.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), callerKey{}, c)))
	})
}

func (c *Caller) unrecognizedHost() bool {
	return c.list.Enforced && hasHosts(c.cert) && !c.forwarded && !c.controller && c.grant.Name == "" && !c.isNode()
}

// Admit returns the context for an authorized request, or the refusal.
func (g *Guard) Admit(routes Table, r *http.Request) (context.Context, error) {
	c, err := g.check(r, routeOf(routes, r))
	if err != nil {
		return nil, wire.ErrorToConnect(err)
	}
	return context.WithValue(r.Context(), callerKey{}, c), nil
}

func (g *Guard) check(r *http.Request, to route) (*Caller, error) {
	if err := g.available(); err != nil && to.data {
		return nil, err
	}
	list := g.Access()
	creds, err := g.authenticate(r, list)
	if err != nil {
		return nil, err
	}
	c, err := g.identify(creds, list)
	if err != nil {
		return nil, err
	}
	c.route = to
	return c, c.authorize(to)
}

func (c *Caller) unrestricted() bool { return !c.list.Enforced || c.controller }

func (c *Caller) authorize(to route) error {
	if c.unrestricted() || c.may(to) {
		return nil
	}
	return c.refuse(to)
}

// errUnlisted refuses a request that matches no endpoint. No grant would help, so it suggests none.
var errUnlisted error = connect.NewError(connect.CodeUnimplemented, "this daemon has no such procedure")

func (c *Caller) refuse(to route) error {
	if to.unlisted {
		return errUnlisted
	}
	if c.anonymous() {
		return forbidden("%s requires %s, but the caller is anonymous: connect over TLS with a certificate or a token",
			to.name, required(to.need))
	}
	return forbidden("%s requires %s, but %s; an admin can run: %s", to.name, required(to.need), c.describe(),
		c.remedy(to))
}

// membershipCalls are open to any host certificate here, because actFor decides by the node that they name.
var membershipCalls = []string{"RegisterNode", "WatchNode", "Heartbeat"}

func (c *Caller) may(to route) bool {
	role := c.grant.Role
	switch to.need {
	case anyCaller:
		return true
	case controllersOnly:
		return false
	case planev1.Access_ACCESS_VIEWER:
		// Clients find the owners with these two calls, whose handlers decide by the topics in the request.
		return c.seesCluster() || (to.name == watchRoutes || to.name == listRoutes) && !c.anonymous()
	case planev1.Access_ACCESS_OPERATOR:
		// Agents relay an operator's FillTopic to the owners.
		return role >= cluster.RoleOperator || to.name == "FillTopic" && c.isNode()
	case planev1.Access_ACCESS_NODE:
		// GetKnownOwners is open to any host's certificate, because a node that was forgotten while its host was down
		// must still learn that its services were replaced.
		open := slices.Contains(membershipCalls, to.name) || to.name == "GetKnownOwners"
		return hasHosts(c.cert) && open || c.isNode()
	case planev1.Access_ACCESS_PRODUCE:
		return role == cluster.RoleAdmin || len(c.grant.Produce) > 0
	case planev1.Access_ACCESS_CONSUME:
		return role == cluster.RoleAdmin || len(c.grant.Consume) > 0 || c.isNode()
	}
	return role == cluster.RoleAdmin
}

func permissionName(need planev1.Access) string {
	return strings.ToLower(strings.TrimPrefix(cmp.Or(need, planev1.Access_ACCESS_ADMIN).String(), "ACCESS_"))
}

func required(need planev1.Access) string {
	switch need {
	case planev1.Access_ACCESS_NODE:
		return "an agent's certificate"
	case controllersOnly:
		return "a controller's certificate"
	case planev1.Access_ACCESS_PRODUCE, planev1.Access_ACCESS_CONSUME:
		return "permission to " + permissionName(need)
	}
	return "the " + permissionName(need) + " role"
}

func (c *Caller) describe() string {
	switch {
	case c.Name == "":
		return "the certificate has no common name"
	case c.grant.Name == "":
		return c.Name + " has no grant, or it has expired"
	case c.grant.Role == cluster.RoleNone:
		return "the grant of " + c.Name + " does not include it"
	}
	return c.Name + " has the " + c.grant.Role.String() + " role"
}

func (c *Caller) remedy(to route) cmdline.Command {
	host := ""
	if c.cert != nil {
		host = suggestedHost(c.cert)
	}
	switch {
	case to.need == planev1.Access_ACCESS_NODE:
		return admitCommand("", host)
	case to.need == controllersOnly, to.name == "AddController" && host != "" && c.grant.Name == "":
		return admitCommand("", host).With("--controller")
	case to.need == planev1.Access_ACCESS_PRODUCE, to.need == planev1.Access_ACCESS_CONSUME:
		return c.grantCommand("--"+permissionName(to.need), "TOPIC")
	}
	return c.grantCommand("--role", permissionName(to.need))
}

type topicAccess struct {
	name   string
	writes bool
}

// Topic returns an error unless the caller may write to or read a topic. An empty topic requires an agent.
func Topic(ctx context.Context, writes bool, topic string) error {
	c := CallerOf(ctx)
	if c == nil {
		return nil
	}
	t := &topicAccess{topic, writes}
	c.topic.Store(t)
	return c.authorizeTopic(t)
}

func (c *Caller) authorizeTopic(t *topicAccess) error {
	switch {
	case t == nil || c.unrestricted() || t.name == "" && c.isNode():
		return nil
	case t.name == "":
		return forbidden("only agents may address a topic by its id")
	case t.writes && !c.grant.Writes(t.name):
		return forbidden("%s may not produce to topic %s; an admin can run: %s",
			c.Name, t.name, c.grantCommand("--produce", t.name))
	case !t.writes && !c.grant.Reads(t.name):
		return forbidden("%s may not consume topic %s; an admin can run: %s",
			c.Name, t.name, c.grantCommand("--consume", t.name))
	}
	return nil
}
