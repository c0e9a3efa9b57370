package rest

import (
	"errors"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"connectrpc.com/connect/v2"
	"google.golang.org/genproto/googleapis/api/annotations"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// Patterns returns the http.ServeMux patterns of a method's REST routes, if it has any.
func Patterns(m protoreflect.MethodDescriptor) []string {
	var out []string
	for _, r := range rules(m) {
		if p := pattern(r); p != "" {
			out = append(out, p)
		}
	}
	return out
}

func rules(m protoreflect.MethodDescriptor) []*annotations.HttpRule {
	rule, ok := proto.GetExtension(m.Options(), annotations.E_Http).(*annotations.HttpRule)
	if !ok || rule == nil {
		return nil
	}
	return append([]*annotations.HttpRule{rule}, rule.GetAdditionalBindings()...)
}

func pattern(r *annotations.HttpRule) string {
	switch p := r.GetPattern().(type) {
	case *annotations.HttpRule_Get:
		return "GET " + p.Get
	case *annotations.HttpRule_Post:
		return "POST " + p.Post
	case *annotations.HttpRule_Put:
		return "PUT " + p.Put
	case *annotations.HttpRule_Patch:
		return "PATCH " + p.Patch
	case *annotations.HttpRule_Delete:
		return "DELETE " + p.Delete
	}
	return ""
}

// escapedPartition matches a path whose {topic}/{index} is written as one segment, such as orders%2F3.
var escapedPartition = regexp.MustCompile(`^(/v1/cluster/(?:moves|partitions|plan)/[\w.-]+)%2[Ff](\d+(?:/.*)?)$`)

// NormalizePaths lets a client escape a partition's name as a whole. No other escaped slash separates segments.
// NormalizePaths must run before access control and forwarding, because both must match the same route as the router.
func NormalizePaths(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if parts := escapedPartition.FindStringSubmatch(r.URL.RawPath); parts != nil {
			r = r.Clone(r.Context())
			r.URL.RawPath = parts[1] + "/" + parts[2]
		}
		next.ServeHTTP(w, r)
	})
}

// router serves the REST routes.
type router struct {
	server *connect.Server
	// maxBytes bounds a body, before and after decompression.
	maxBytes int64
	// compressFrom is the minimum size of a compressed response.
	compressFrom int
	resources    []resource
}

// anySegment stands for a variable in a resource's segments, and sorts after all literals. A literal therefore takes
// precedence, as in the http.ServeMux that access control and forwarding use.
const anySegment = "{}"

// resource is a path template with its routes by HTTP method.
type resource struct {
	segments []string
	routes   map[string]*route
}

// route binds an HTTP method and a path template to an RPC.
type route struct {
	procedure string
	// isStream is set if the RPC streams its responses.
	isStream bool
	// variables has the request field that each path segment sets, or nil for a literal.
	variables []protoreflect.FieldDescriptor
	hasBody   bool
	// bodyField is the field that the body holds, or nil for the whole request.
	bodyField protoreflect.FieldDescriptor
	// switchField is the boolean field that a request must set, or nil. See switchOf.
	switchField protoreflect.FieldDescriptor
}

func newRouter(
	server *connect.Server, methods []protoreflect.MethodDescriptor, maxBytes int64, compressFrom int,
) (*router, error) {
	byPath := map[string]map[string]*route{}
	for _, m := range methods {
		for _, rule := range rules(m) {
			method, template, _ := strings.Cut(pattern(rule), " ")
			to, path, err := newRoute(m, rule, template)
			if err != nil {
				return nil, fmt.Errorf("REST route of %s: %w", m.FullName(), err)
			}
			if byPath[path] == nil {
				byPath[path] = map[string]*route{}
			}
			if other := byPath[path][method]; other != nil {
				return nil, fmt.Errorf("%s and %s have the same REST route", to.procedure, other.procedure)
			}
			byPath[path][method] = to
		}
	}
	h := &router{server: server, maxBytes: maxBytes, compressFrom: compressFrom}
	for _, path := range slices.Sorted(maps.Keys(byPath)) {
		h.resources = append(h.resources, resource{strings.Split(path, "/"), byPath[path]})
	}
	return h, nil
}

// newRoute returns a rule's route, and its template with anySegment for each variable. It refuses the parts of
// google.api.HttpRule that are not implemented.
func newRoute(m protoreflect.MethodDescriptor, rule *annotations.HttpRule, template string) (*route, string, error) {
	if m.IsStreamingClient() || rule.GetResponseBody() != "" || template == "" || strings.ContainsAny(template, ":*") {
		return nil, "", errors.New("client streams, response_body, custom methods, verbs and wildcards are unsupported")
	}
	fields, segments := m.Input().Fields(), strings.Split(template, "/")
	to := &route{
		procedure: "/" + string(m.Parent().FullName()) + "/" + string(m.Name()),
		variables: make([]protoreflect.FieldDescriptor, len(segments)),
		isStream:  m.IsStreamingServer(),
		hasBody:   rule.GetBody() != "",

		switchField: switchOf(m.Input(), rule),
	}
	if to.hasBody && rule.GetBody() != "*" {
		f := fields.ByName(protoreflect.Name(rule.GetBody()))
		if f == nil || !isSingleMessage(f) {
			return nil, "", fmt.Errorf("the body %s is not a message field of the request", rule.GetBody())
		}
		to.bodyField = f
	}
	for i, s := range segments {
		if !strings.HasPrefix(s, "{") {
			continue
		}
		if to.variables[i] = fields.ByName(protoreflect.Name(strings.Trim(s, "{}"))); to.variables[i] == nil {
			return nil, "", fmt.Errorf("the variable %s is not a field of the request", s)
		}
		segments[i] = anySegment
	}
	return to, strings.Join(segments, "/"), nil
}

// ServeHTTP implements http.Handler.
func (h *router) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	if r.ContentLength > h.maxBytes {
		writeRefusal(w, http.StatusRequestEntityTooLarge, tooLarge(h.maxBytes))
		return
	}
	segments := strings.Split(r.URL.EscapedPath(), "/")
	for i, s := range segments {
		segments[i], _ = url.PathUnescape(s) // EscapedPath is always valid
	}
	at := slices.IndexFunc(h.resources, func(res resource) bool {
		return slices.EqualFunc(res.segments, segments, func(want, s string) bool {
			return want == anySegment || want == s
		})
	})
	if at < 0 {
		WriteNoRoute(w, r, nil)
		return
	}
	routes := h.resources[at].routes
	to := routes[r.Method]
	if to == nil {
		WriteNoRoute(w, r, slices.Sorted(maps.Keys(routes)))
		return
	}
	(&call{router: h, route: to, w: w, r: r, segments: segments}).serve()
}
