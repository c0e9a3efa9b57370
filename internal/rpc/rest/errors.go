package rest

import (
	"bytes"
	"encoding/json"
	"errors"
	"math"
	"net/http"
	"strconv"
	"strings"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"connectrpc.com/connect/v2/connectproto"
	spb "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/rpc/wire"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

var rpcErrors = connecthttp.NewErrorWriter()

// WriteError answers a request with err, in the format of the request's protocol: a google.rpc.Status in JSON for REST,
// which is everything under /v1/, and that of Connect, gRPC or gRPC-Web otherwise. A *cluster.Error becomes a code and
// a detail.
func WriteError(w http.ResponseWriter, r *http.Request, err error) {
	err = wire.ErrorToConnect(err)
	if !strings.HasPrefix(r.URL.Path, "/v1/") {
		// A failure means that the client has disconnected.
		_ = rpcErrors.Write(w, r, err)
		return
	}
	writeStatus(w, httpStatus(connect.CodeOf(err)), statusOf(err))
}

func statusOf(err error) *spb.Status {
	st := &spb.Status{Code: int32(connect.CodeOf(err)), Message: err.Error()}
	var ce *connect.Error
	if errors.As(err, &ce) {
		st.Message = ce.Message()
		for _, d := range ce.Details() {
			// Steps only repeat the message, and the OpenAPI document promises a single detail.
			if detail := connectproto.ErrorDetailToAny(d); !detail.MessageIs(&planev1.HostStep{}) {
				st.Details = append(st.Details, detail)
			}
		}
	}
	st.Message = strings.ToValidUTF8(st.GetMessage(), "\uFFFD") // it may quote the request
	return st
}

// compactJSON encodes msg on one line, without the random whitespace that protojson inserts.
func compactJSON(msg proto.Message) ([]byte, error) {
	raw, err := protojson.Marshal(msg)
	if err != nil {
		return nil, err
	}
	var b bytes.Buffer
	err = json.Compact(&b, raw)
	return b.Bytes(), err
}

// writeStatus writes st, without the fields that are not set.
func writeStatus(w http.ResponseWriter, code int, st *spb.Status) {
	for _, any := range st.GetDetails() {
		var d planev1.ErrorDetail
		if any.UnmarshalTo(&d) != nil {
			continue
		}
		if wait := d.GetRetryAfter().AsDuration(); wait > 0 {
			w.Header().Set("Retry-After", strconv.Itoa(int(math.Ceil(wait.Seconds()))))
		}
	}
	body, err := compactJSON(st)
	if err != nil {
		http.Error(w, st.GetMessage(), code)
		return
	}
	h := w.Header()
	h.Set("Content-Type", "application/json")
	h.Set("X-Content-Type-Options", "nosniff")
	h.Del("Content-Encoding")
	h.Del("Content-Length")
	w.WriteHeader(code)
	_, _ = w.Write(append(body, '\n')) // the client has gone when this fails
}

// httpStatus is the HTTP status of a code, as google.rpc.Code maps them.
func httpStatus(c connect.Code) int {
	switch c {
	case connect.CodeInvalidArgument, connect.CodeFailedPrecondition, connect.CodeOutOfRange:
		return http.StatusBadRequest
	case connect.CodeUnauthenticated:
		return http.StatusUnauthorized
	case connect.CodePermissionDenied:
		return http.StatusForbidden
	case connect.CodeNotFound:
		return http.StatusNotFound
	case connect.CodeAlreadyExists, connect.CodeAborted:
		return http.StatusConflict
	case connect.CodeResourceExhausted:
		return http.StatusTooManyRequests
	case connect.CodeCanceled:
		return 499
	case connect.CodeUnimplemented:
		return http.StatusNotImplemented
	case connect.CodeUnavailable:
		return http.StatusServiceUnavailable
	case connect.CodeDeadlineExceeded:
		return http.StatusGatewayTimeout
	}
	return http.StatusInternalServerError
}

// writeRefusal writes e with a more specific HTTP status than its code implies.
func writeRefusal(w http.ResponseWriter, code int, e *cluster.Error) {
	writeStatus(w, code, statusOf(wire.ErrorToConnect(e)))
}

// tooLarge returns the error for an oversized body.
func tooLarge(limit int64) *cluster.Error {
	e := cluster.Errorf(cluster.ReasonLimit, "the request body is larger than %d bytes; split it into smaller requests",
		limit)
	e.Field = "body"
	return e
}

// notServedText begins the error for an unknown route. UnknownRoute relies on it in the responses of older daemons.
const notServedText = "nothing is served at "

// WriteNoRoute answers a request that matches no route. methods are those that its path does have.
func WriteNoRoute(w http.ResponseWriter, r *http.Request, methods []string) {
	path, allow := r.URL.EscapedPath(), strings.Join(methods, ",")
	switch {
	case allow != "":
		w.Header().Set("Allow", allow)
		writeRefusal(w, http.StatusMethodNotAllowed,
			cluster.Invalid("method", "%s is not served at %s, only %s", r.Method, path, allow))
	case strings.HasPrefix(path, "/v1/"):
		writeRefusal(w, http.StatusNotFound,
			cluster.NotFound("%s%s %s (see /openapi.yaml)", notServedText, r.Method, path))
	default:
		http.NotFound(w, r) // clients of Connect and gRPC take it for an unimplemented procedure
	}
}

// UnknownRoute reports whether another daemon has refused a request because its version lacks the RPC or REST route.
// The request must match one of this version's Patterns or procedures. The response's body stays readable.
func UnknownRoute(res *http.Response) bool {
	switch req := res.Request; {
	case res.StatusCode == http.StatusNotFound && strings.HasPrefix(res.Header.Get("Content-Type"), "text/plain"):
		return true // a handler's NotFound is encoded in the caller's protocol
	case !strings.HasPrefix(req.URL.Path, "/v1/"):
		return false
	case req.Method == http.MethodHead:
		return false // it matches a GET pattern, but no version serves it
	case res.StatusCode != http.StatusNotFound:
		return res.StatusCode == http.StatusMethodNotAllowed
	}
	const begins = `{"code":5,"message":"` + notServedText
	start, body, _ := peek(res.Body, len(begins)) // a shorter body does not match
	res.Body = body
	return string(start) == begins
}
