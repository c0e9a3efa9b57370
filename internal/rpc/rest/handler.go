package rest

import (
	"context"
	"maps"
	"math"
	"net/http"
	"slices"
	"strings"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connectgzip"
	"connectrpc.com/connect/v2/connecthttp"
	"connectrpc.com/connect/v2/connectproto"
	"connectrpc.com/grpcreflect/v2"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/frames"
	"github.com/naradctl/naradctl-plane/internal/rpc/spelling"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
)

// compressFrom is the minimum size of a compressed response. Compressing less than a packet costs more than it saves.
const compressFrom = 1 << 10

// Options configure NewHandler.
type Options struct {
	// Server has the services' handlers registered. Annotated methods are also served under /v1/.
	Server *connect.Server
	// MaxBytes bounds one message, and a REST body.
	MaxBytes int
	// Records disables response compression, for services that return records. Compressing those would take several
	// times the CPU of the rest of the call.
	Records bool
	// Admit authorizes a call that arrives over frames, and returns its context. Nil disables frames.
	Admit func(*http.Request) (context.Context, error)
	// Ready returns the reasons why the process is not ready, or nothing if it is. It must not block.
	Ready func() []string
}

// NewHandler returns the handler for all protocols. It registers reflection with o.Server.
func NewHandler(o Options) (http.Handler, error) {
	grpcreflect.Register(o.Server)
	services := map[string]bool{}
	var routed []protoreflect.MethodDescriptor
	for spec := range o.Server.Specs() {
		if m, ok := spec.Schema.(protoreflect.MethodDescriptor); ok {
			services[string(m.Parent().FullName())] = true
			if len(Patterns(m)) > 0 {
				routed = append(routed, m)
			}
		}
	}
	from := compressFrom
	if o.Records {
		from = math.MaxInt
	}
	rpc := http.NewServeMux()
	connecthttp.Mount(rpc, o.Server, connecthttp.WithReadMaxBytes(o.MaxBytes), connecthttp.WithCompressMinBytes(from),
		connecthttp.WithCodecs(codecs(int64(o.MaxBytes))...),
		connecthttp.WithCompressors(deferredGzip{connectgzip.New()}))
	rpc.Handle(NewHealth(o.Ready, slices.Collect(maps.Keys(services))...))
	routes, err := newRouter(o.Server, routed, int64(o.MaxBytes), from)
	if err != nil {
		return nil, err
	}
	mux := http.NewServeMux()
	bounded := boundRPC(rpc, int64(o.MaxBytes))
	mux.Handle("/", bounded)
	for spec := range o.Server.Specs() {
		handler := refuseQueryFields(spec, bounded)
		if spec.StreamType == connect.StreamTypeServer {
			handler = requireFraming(spec, handler)
		}
		mux.Handle(spec.Procedure, handler)
	}
	mux.Handle("/v1/", routes)
	if o.Admit != nil {
		mux.Handle("GET "+frames.Path, &frames.Handler{
			Calls: o.Server, Codec: binary{connectproto.NewBinaryCodec()}, MaxBytes: o.MaxBytes,
			TooLarge: wire.ErrorToConnect(tooLarge(int64(o.MaxBytes))), Admit: o.Admit,
		})
	}
	mux.Handle("GET /openapi.yaml", serveDocument(routed))
	mux.HandleFunc("GET /{$}", serveIndex)
	return mux, nil
}

// refuseQueryFields refuses a POST whose query names a field of the request, or asks for a dry run. Connect ignores
// that query, so "?dryRun=true" would start a real run. Other parameters are still ignored, because a proxy may have
// added them.
func refuseQueryFields(spec connect.Spec, next http.Handler) http.Handler {
	method, hasSchema := spec.Schema.(protoreflect.MethodDescriptor)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if hasSchema && r.Method == http.MethodPost && r.URL.RawQuery != "" {
			if field := spelling.FieldInQuery(method.Input(), r.URL.RawQuery); field != "" {
				WriteError(w, r, cluster.Errorf(cluster.ReasonInvalid,
					"put %q in the request body: only the routes under /v1/ take fields from the query", field))
				return
			}
			err := spelling.DryRunInQuery(method.Input(), r.URL.RawQuery)
			if err != nil && strings.Contains(strings.ToLower(r.Header.Get("Content-Type")), "json") {
				WriteError(w, r, cluster.Errorf(cluster.ReasonInvalid, "query: %v", err))
				return
			}
		}
		next.ServeHTTP(w, r)
	})
}

// envelope bounds a protocol's framing overhead per message.
const envelope = 1 << 10

// boundRPC refuses a request whose Content-Length is too large. Unlike the protocols' own limit, its error has a
// reason.
func boundRPC(next http.Handler, limit int64) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.ContentLength > limit+envelope {
			WriteError(w, r, wire.ErrorToConnect(tooLarge(limit)))
			return
		}
		next.ServeHTTP(w, r)
	})
}
