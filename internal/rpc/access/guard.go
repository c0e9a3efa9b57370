package access

import (
	"context"
	"net/http"
	"slices"
	"strings"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/frames"
	"github.com/naradctl/naradctl-plane/internal/rpc/rest"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// ForwardedHeader is on requests that a controller hands on to the leader.
const ForwardedHeader = "Naradplane-Forwarded"

// Guard stands before everything that a daemon serves.
type Guard struct {
	// Access returns the present list.
	Access func() cluster.Access
	// Controllers and Nodes return the addresses of those that are members; Node that of one.
	Controllers, Nodes func() []string
	Node               func(cluster.NodeID) (address string, ok bool)
}

// Tokens says whether some client has a token.
func (g *Guard) Tokens() bool {
	return slices.ContainsFunc(g.Access().Grants, func(x cluster.Grant) bool { return x.TokenHash != "" })
}

// everybody is needed for what probes ask; controllers for what only those ask of each other.
const (
	everybody   planev1.Access = -1
	controllers planev1.Access = -2
)

// paths are what is served beside the calls. What neither has is an administrator's.
var paths = map[string]planev1.Access{
	"GET /healthz": everybody, "GET /readyz": everybody, "GET /openapi.yaml": everybody, "/grpc.health.v1.Health/": everybody,
	// What comes by it is judged call by call.
	"GET " + frames.Path: everybody,
	"GET /metrics":       planev1.Access_ACCESS_VIEWER, "/grpc.reflection.v1.ServerReflection/": planev1.Access_ACCESS_VIEWER,
	"/grpc.reflection.v1alpha.ServerReflection/": planev1.Access_ACCESS_VIEWER,
	"GET /transfer/v1/":                          planev1.Access_ACCESS_NODE, "/raft/v1/": controllers,
}

// Need returns what a call needs, as its declaration says.
func Need(m protoreflect.MethodDescriptor) planev1.Access {
	return proto.GetExtension(m.Options(), planev1.E_Needs).(*planev1.Needs).GetAccess()
}

// call is what a route leads to.
type call struct {
	http.Handler
	name string
	need planev1.Access
}

// Methods returns the calls of controllers and agents.
func Methods() (out []protoreflect.MethodDescriptor) {
	for _, file := range []protoreflect.FileDescriptor{
		planev1.File_naradplane_v1_cluster_service_proto, planev1.File_naradplane_v1_topic_service_proto, planev1.File_naradplane_v1_upgrade_service_proto,
		planev1.File_naradplane_v1_access_service_proto, planev1.File_naradplane_v1_directory_service_proto, planev1.File_naradplane_v1_node_service_proto,
		nodev1.File_naradnode_v1_data_service_proto, nodev1.File_naradnode_v1_group_service_proto, nodev1.File_naradnode_v1_follow_service_proto,
		nodev1.File_naradnode_v1_owner_service_proto, nodev1.File_naradnode_v1_transfer_service_proto, nodev1.File_naradnode_v1_directory_service_proto,
	} {
		for i := range file.Services().Len() {
			for j := range file.Services().Get(i).Methods().Len() {
				out = append(out, file.Services().Get(i).Methods().Get(j))
			}
		}
	}
	return out
}

// Routes knows all that daemons serve, and what it needs.
func Routes() *http.ServeMux {
	mux := http.NewServeMux()
	for _, m := range Methods() {
		c := call{http.NotFoundHandler(), string(m.Name()), Need(m)}
		for _, p := range append(rest.Patterns(m), "/"+string(m.Parent().FullName())+"/"+string(m.Name())) {
			mux.Handle(p, c)
		}
	}
	for p, need := range paths {
		mux.Handle(p, call{http.NotFoundHandler(), p, need})
	}
	return mux
}

// Wrap lets in what may come in.
func (g *Guard) Wrap(routes *http.ServeMux, next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ctx, err := g.Admit(routes, r)
		if err != nil {
			rest.WriteError(w, r, err)
			return
		}
		next.ServeHTTP(w, r.WithContext(ctx))
	})
}

// Admit returns the context of a request that may come in, and else why not.
func (g *Guard) Admit(routes *http.ServeMux, r *http.Request) (context.Context, error) {
	c, err := g.identify(r)
	if err == nil && c.enforced {
		err = g.judge(c, routes, r)
	}
	if err != nil {
		return nil, wire.ErrorToConnect(err)
	}
	return context.WithValue(r.Context(), callerKey{}, c), nil
}

func (g *Guard) judge(c *Caller, routes *http.ServeMux, r *http.Request) *cluster.Error {
	h, _ := routes.Handler(r)
	to, ok := h.(call)
	if !ok {
		to = call{name: r.URL.Path, need: planev1.Access_ACCESS_ADMIN}
	}
	if to.need == everybody || c.controller {
		return nil
	}
	c.node = slices.ContainsFunc(g.Nodes(), c.at)
	node, has := c.node, c.grant.Role
	allowed := false
	switch to.need {
	case planev1.Access_ACCESS_VIEWER:
		allowed = has >= cluster.RoleViewer || node
	case planev1.Access_ACCESS_OPERATOR:
		// Agents hand on what operators ask of them; what they may not ask, the call refuses.
		allowed = has >= cluster.RoleOperator || node && to.name == "FillTopic"
	case planev1.Access_ACCESS_NODE:
		// One that joins is not known yet: see OwnNode.
		allowed = node || to.name == "RegisterNode" && c.cert != nil && len(c.cert.DNSNames)+len(c.cert.IPAddresses) > 0
	case planev1.Access_ACCESS_PRODUCE:
		allowed = has == cluster.RoleAdmin || len(c.grant.Produce) > 0
	case planev1.Access_ACCESS_CONSUME:
		allowed = has == cluster.RoleAdmin || len(c.grant.Consume) > 0 || node
	case planev1.Access_ACCESS_UNSPECIFIED, planev1.Access_ACCESS_ADMIN:
		allowed = has == cluster.RoleAdmin
	}
	if allowed {
		return nil
	}
	return forbidden("%s needs %s, and %s; an administrator changes that: %s", to.name, needed(to.need), c.describe(), remedy(to.need, c.Name))
}

func needed(a planev1.Access) string {
	switch a {
	case planev1.Access_ACCESS_NODE:
		return "an agent's certificate"
	case controllers:
		return "a controller's certificate"
	case planev1.Access_ACCESS_PRODUCE:
		return "a topic to produce into"
	case planev1.Access_ACCESS_CONSUME:
		return "a topic to consume"
	case planev1.Access_ACCESS_UNSPECIFIED:
		a = planev1.Access_ACCESS_ADMIN
	}
	return "the role " + strings.ToLower(strings.TrimPrefix(a.String(), "ACCESS_"))
}

func (c *Caller) describe() string {
	switch {
	case c.Name == "":
		return "nobody knows who asks"
	case c.grant.Name == "":
		return c.Name + " has no grant, or it has ended"
	case c.grant.Role == cluster.RoleNone:
		return c.Name + " has none"
	}
	return c.Name + " is " + c.grant.Role.String()
}

func remedy(need planev1.Access, name string) string {
	if name == "" {
		name = "NAME"
	}
	switch need {
	case planev1.Access_ACCESS_PRODUCE:
		return "naradctl-plane cluster access grant " + name + " --produce TOPIC"
	case planev1.Access_ACCESS_CONSUME:
		return "naradctl-plane cluster access grant " + name + " --consume TOPIC"
	case planev1.Access_ACCESS_OPERATOR, planev1.Access_ACCESS_VIEWER:
		return "naradctl-plane cluster access grant " + name + " --role " + strings.ToLower(strings.TrimPrefix(need.String(), "ACCESS_"))
	case planev1.Access_ACCESS_NODE, controllers:
		return "give the daemon a certificate that names its host"
	}
	return "naradctl-plane cluster access grant " + name + " --role admin"
}

// Topic says why the caller of a context may not write to a topic, or read it; with no topic, why it is no agent.
func Topic(ctx context.Context, writes bool, topic string) error {
	c := CallerOf(ctx)
	switch {
	case c == nil || !c.enforced || c.controller || topic == "" && c.node:
		return nil
	case topic == "":
		return forbidden("only agents name topics by their ids")
	case writes && !c.grant.Writes(topic):
		return forbidden("%s may not produce into topic %s; an administrator changes that: naradctl-plane cluster access grant %s --produce %s", c.Name, topic, c.Name, topic)
	case !writes && !c.grant.Reads(topic):
		return forbidden("%s may not consume topic %s; an administrator changes that: naradctl-plane cluster access grant %s --consume %s", c.Name, topic, c.Name, topic)
	}
	return nil
}

// OwnNode returns an interceptor by which agents act for nodes at their own host alone.
func (g *Guard) OwnNode() connect.ServerInterceptor {
	return func(next connect.ServerFunc) connect.ServerFunc {
		return func(ctx context.Context, spec connect.Spec, stream connect.ServerStream) error {
			m, ok := spec.Schema.(protoreflect.MethodDescriptor)
			if c := CallerOf(ctx); ok && c != nil && c.enforced && !c.controller && Need(m) == planev1.Access_ACCESS_NODE {
				stream = ownNode{stream, g, c}
			}
			return next(ctx, spec, stream)
		}
	}
}

type ownNode struct {
	connect.ServerStream
	guard  *Guard
	caller *Caller
}

// Receive implements connect.ServerStream.
func (s ownNode) Receive(msg any) error {
	if err := s.ServerStream.Receive(msg); err != nil {
		return err
	}
	m, ok := msg.(interface{ GetNodeId() string })
	if !ok {
		return nil
	}
	address, known := s.guard.Node(cluster.NodeID(m.GetNodeId()))
	if joins, ok := msg.(*planev1.RegisterNodeRequest); ok {
		address, known = joins.GetAddress(), joins.GetAddress() != ""
	}
	if known && !s.caller.at(address) {
		return wire.ErrorToConnect(forbidden("the certificate of %s does not name the host of node %s at %s: agents act for their own node alone", s.caller.Name, m.GetNodeId(), address))
	}
	return nil
}
