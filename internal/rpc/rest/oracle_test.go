package rest

import (
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"strings"
	"testing"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"connectrpc.com/vanguard"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/naradctl/naradctl-plane/test/rig/need"
)

// oracle serves all routes of the API twice: with this package, and with Vanguard, an independent implementation of
// google.api.HttpRule that served them in earlier releases. It is not safe for concurrent use.
type oracle struct {
	methods      []protoreflect.MethodDescriptor
	ours, theirs http.Handler
	// procedure and request are those of the last call that reached a handler.
	procedure string
	request   proto.Message
}

func newOracle(t testing.TB) *oracle {
	o := &oracle{}
	server, rpc := connect.NewServer(), http.NewServeMux()
	var routed []protoreflect.ServiceDescriptor
	for _, api := range []protoreflect.FullName{"naradplane.v1", "naradnode.v1"} {
		protoregistry.GlobalFiles.RangeFilesByPackage(api, func(f protoreflect.FileDescriptor) bool {
			for i := range f.Services().Len() {
				if s := f.Services().Get(i); o.register(server, s) {
					routed = append(routed, s)
				}
			}
			return true
		})
	}
	connecthttp.Mount(rpc, server)
	var services []*vanguard.Service
	for _, s := range routed {
		services = append(services,
			vanguard.NewServiceWithSchema(s, rpc, vanguard.WithTargetCodecs(vanguard.CodecProto)))
	}
	var err error
	o.theirs, err = vanguard.NewTranscoder(services, vanguard.WithCodec(func(vanguard.TypeResolver) vanguard.Codec {
		return vanguard.JSONCodec{} // unlike the default, it refuses unknown fields
	}))
	if err != nil {
		t.Fatal(err)
	}
	if o.ours, err = newRouter(server, o.methods, 1<<20, compressFrom); err != nil {
		t.Fatal(err)
	}
	return o
}

// register adds handlers for a service's methods that have routes, and reports whether there are any.
func (o *oracle) register(server *connect.Server, s protoreflect.ServiceDescriptor) (routed bool) {
	for i := range s.Methods().Len() {
		m := s.Methods().Get(i)
		if len(Patterns(m)) == 0 || m.IsStreamingServer() { // Vanguard cannot stream JSON
			continue
		}
		routed, o.methods = true, append(o.methods, m)
		server.Register(connect.Method{
			Spec: connect.Spec{
				Procedure: "/" + string(s.FullName()) + "/" + string(m.Name()), Schema: m,
				StreamType: connect.StreamTypeUnary,
			},
			Handler: func(_ context.Context, spec connect.Spec, stream connect.ServerStream) error {
				req := dynamicpb.NewMessage(m.Input())
				if err := stream.Receive(req); err != nil {
					return err
				}
				o.procedure, o.request = spec.Procedure, req
				return stream.Send(dynamicpb.NewMessage(m.Output()))
			},
		})
	}
	return routed
}

// compare checks that both call the same RPC with the same request, or that both refuse. A request that we
// refuse must not reach its handler. It returns our status.
func (o *oracle) compare(t *testing.T, method, path, query, body string, header http.Header) int {
	t.Helper()
	send := func(h http.Handler) (*httptest.ResponseRecorder, string, proto.Message) {
		o.procedure, o.request = "", nil
		w := httptest.NewRecorder()
		r := httptest.NewRequest(method, path, strings.NewReader(body))
		r.URL.RawQuery = query
		for name, values := range header {
			r.Header[name] = values
		}
		h.ServeHTTP(w, r)
		return w, o.procedure, o.request
	}
	ours, procedure, request := send(o.ours)
	theirs, wantProcedure, wantRequest := send(o.theirs)
	want := theirs.Code
	// Vanguard reads null as zero, and lets the last value of a field win. See TestContradictionsAreRefused.
	if text := ours.Body.String(); strings.Contains(text, "contradictory") && query+body != "" ||
		strings.Contains(query, "null") && strings.Contains(text, "is not a valid") {
		want = http.StatusBadRequest
	}
	// Vanguard also reads an absent switch as false. See TestSwitchesAreRequired.
	if want == http.StatusOK && strings.Contains(ours.Body.String(), "is required: send") {
		want = http.StatusBadRequest
	}
	if want == http.StatusInternalServerError {
		want = http.StatusBadRequest // Vanguard reports some malformed requests as unknown errors
	}
	if want != http.StatusOK {
		wantProcedure, wantRequest = "", nil // Vanguard may call the handler with an empty request after it has refused
	}
	if ours.Code != want || procedure != wantProcedure || !proto.Equal(request, wantRequest) {
		t.Fatalf("%s %s?%s %v %q:\n got %d %s %v %s\nwant %d %s %v %s", method, path, query, header, body,
			ours.Code, procedure, request, ours.Body, want, wantProcedure, wantRequest, theirs.Body)
	}
	var st struct{ Details []struct{ Reason string } }
	if err := json.Unmarshal(ours.Body.Bytes(), &st); err != nil ||
		ours.Code != http.StatusOK && (len(st.Details) != 1 || st.Details[0].Reason == "") {
		t.Fatalf("%s %s?%s %q: a malformed response %d: %s", method, path, query, body, ours.Code, ours.Body)
	}
	return ours.Code
}

var variable = regexp.MustCompile(`\{\w+\}`)

// target returns the HTTP method and path of an RPC, with value for each variable.
func target(m protoreflect.MethodDescriptor, value string) (method, path string) {
	method, path, _ = strings.Cut(variable.ReplaceAllLiteralString(Patterns(m)[0], value), " ")
	return method, path
}

// fieldNames returns the names of a message's fields in both spellings, down to a nesting depth.
func fieldNames(m protoreflect.MessageDescriptor, depth int) (names []string) {
	for i := range m.Fields().Len() {
		f := m.Fields().Get(i)
		if f.IsMap() || f.IsList() && f.Message() != nil {
			continue
		}
		names = append(names, string(f.Name()))
		if f.JSONName() != string(f.Name()) {
			names = append(names, f.JSONName())
		}
		if f.Message() != nil && depth > 1 {
			for _, inner := range fieldNames(f.Message(), depth-1) {
				names = append(names, f.JSONName()+"."+inner)
			}
		}
	}
	return names
}

func TestRoutingMatchesVanguard(t *testing.T) {
	o := newOracle(t)
	if len(o.methods) < 50 {
		t.Fatalf("only %d routes were found", len(o.methods))
	}
	for _, m := range o.methods {
		method, path := target(m, "7")
		query := ""
		if field := switchOf(m.Input(), rules(m)[0]); field != nil {
			query = field.JSONName() + "=false"
		}
		if got := o.compare(t, method, path, query, "", nil); got != http.StatusOK {
			t.Errorf("%s %s: %d", method, path, got)
		}
		for _, value := range []string{"7", "", "x", "-1", "4294967296", "enforced", "%FF", "%7B%7D"} {
			_, path := target(m, value)
			for _, method := range []string{"GET", "HEAD", "POST", "PUT", "PATCH", "DELETE"} {
				o.compare(t, method, path, "", "", nil)
			}
			o.compare(t, method, path+"/", "", "", nil)
		}
	}
}

func TestParametersMatchVanguard(t *testing.T) {
	need.Slow(t)
	o := newOracle(t)
	values := []string{
		"", "0", "12", "-3", "1.5", "1e2", `"1"`, "4294967296", "null", "true", "True", "text", "\xff", "1.5s", `"2s"`,
		"2026-01-02T03:04:05Z", "ROLE_ADMIN", "{}",
	}
	for _, m := range o.methods {
		method, path := target(m, "7")
		for _, name := range append(fieldNames(m.Input(), 2), "unknown", "topic.name", "") {
			for _, value := range values {
				o.compare(t, method, path, url.Values{name: {value}}.Encode(), "", nil)
			}
			o.compare(t, method, path, url.Values{name: {"1", "2"}}.Encode(), "", nil)
		}
	}
}

func TestBodiesMatchVanguard(t *testing.T) {
	o := newOracle(t)
	headers := []http.Header{
		nil,
		{"Content-Type": {"application/json"}},
		{"Content-Type": {"application/json; charset=utf-8"}},
		{"Content-Type": {"application/json", "application/json"}},
		{"Content-Type": {"application/proto"}},
		{"Content-Encoding": {"identity"}},
		{"Content-Encoding": {"br"}},
		{timeoutHeader: {"600.5"}},
		{timeoutHeader: {"10s"}},
		{timeoutHeader: {"-1"}},
		{connectTimeoutHeader: {"600000"}},
	}
	for _, m := range o.methods {
		method, path := target(m, "7")
		for _, body := range []string{
			"", " ", "{}", "null", "{} {}", `{"topic":"other"}`, `{"name":"other"}`, `{"dry_run":true}`,
			`{"records":[{"key":"_w","value":"/w=="},{}],"near":null}`, `{"handoffTtl":"10s"}`, "{\"\xff\":1}",
		} {
			for _, header := range headers {
				o.compare(t, method, path, "", body, header)
			}
			zipped := compress([]byte(body + " "))
			o.compare(t, method, path, "", string(zipped), http.Header{"Content-Encoding": {"gzip"}})
		}
	}
}

// A request that is contradictory or partly unreadable never reaches its handler. Saying the same twice is accepted.
func TestContradictionsAreRefused(t *testing.T) {
	o := newOracle(t)
	const drain, reset = "POST /v1/cluster/members/a/decommission", "POST /v1/topics/t/groups/g/reset"
	for _, c := range []struct{ request, body, refusal string }{
		{"DELETE /v1/topics/scratch?name=orders", "", "contradictory"},
		{"DELETE /v1/topics/scratch?name=", "", "contradictory"},
		{"DELETE /v1/topics/scratch?name=scratch", "", ""},
		{"DELETE /v1/cluster/moves/t/0?index=1", "", "contradictory"},
		{"DELETE /v1/cluster/moves/t/1?index=0", "", "contradictory"},
		{"DELETE /v1/cluster/moves/t/null", "", "is not a valid"},
		{"PATCH /v1/topics/scratch", `{"name":"orders"}`, "contradictory"},
		{"PATCH /v1/topics/scratch", `{"name":"scratch"}`, ""},
		{"PATCH /v1/topics/scratch", `{"name":""}`, ""},
		{"PATCH /v1/topics/t?retention=1s", `{"retention":"0s"}`, "contradictory"},
		{"PATCH /v1/topics/t?retention=1s", `{"retention":"1s"}`, ""},
		{"PATCH /v1/topics/t?retention.seconds=0&retention.seconds=1", "", "contradictory"},
		{"PATCH /v1/cluster/settings?settings.handoffTtl=5s", `{"handoffTtl":"9s"}`, "contradictory"},
		{drain + "?dryRun=false", `{"dryRun":true}`, "contradictory"},
		{drain + "?dryRun=false&dryRun=true", "", "contradictory"},
		{drain + "?dryRun=true&dry_run=false", "", "contradictory"},
		{drain + "?dryRun=true&dry_run=true", `{"dryRun":true}`, ""},
		{drain + "?dryRun=null", "", "is not a valid"},
		{drain + "?reason=a;dryRun=true", "", "cannot read the query"},
		{drain + "?dryRun=true%", "", "cannot read the query"},
		{reset + "?start=true&end=true", "", "contradictory"},
		{reset + "?time.seconds=1", `{"offset":"5"}`, "contradictory"},
		{reset + "?partitions=1&partitions=2", `{"start":true}`, ""},
	} {
		method, target, _ := strings.Cut(c.request, " ")
		w := httptest.NewRecorder()
		o.procedure = ""
		o.ours.ServeHTTP(w, httptest.NewRequest(method, target, strings.NewReader(c.body)))
		if refused := c.refusal != ""; (o.procedure == "") != refused || (w.Code == http.StatusBadRequest) != refused ||
			!strings.Contains(w.Body.String(), c.refusal) {
			t.Errorf("%s %s: %d %s, want %q", c.request, c.body, w.Code, w.Body, c.refusal)
		}
	}
	if e := checkFormat(http.Header{"Content-Encoding": {"identity", "gzip"}}); e == nil {
		t.Error("two encodings are accepted")
	}
	if _, _, err := timeoutOf(http.Header{timeoutHeader: {"1", "2"}}); err == nil {
		t.Error("two timeouts are accepted")
	}
}

// FuzzRequest compares requests with a parameter and a body.
func FuzzRequest(f *testing.F) {
	o := newOracle(f)
	f.Add(uint8(0), uint8(0), "1", "{}")
	f.Add(uint8(9), uint8(2), "1.5s", "")
	f.Fuzz(func(t *testing.T, which, parameter uint8, value, body string) {
		m := o.methods[int(which)%len(o.methods)]
		method, path := target(m, "7")
		query := url.Values{}
		if names := fieldNames(m.Input(), 2); len(names) > 0 && value != "" {
			query.Set(names[int(parameter)%len(names)], value)
		}
		o.compare(t, method, path, query.Encode(), body, nil)
	})
}
