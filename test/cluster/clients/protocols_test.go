package clients_test

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/getkin/kin-openapi/openapi3"
	"github.com/getkin/kin-openapi/openapi3filter"
	"github.com/getkin/kin-openapi/routers/legacy"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/reflection/grpc_reflection_v1"
	"google.golang.org/grpc/status"

	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// TestOpenAPI validates the responses of live daemons against the OpenAPI document that they serve.
func TestOpenAPI(t *testing.T) {
	ctx := within(t, 3*time.Minute)
	ctl, agent := "http://"+live.cluster.Controllers[1].Address, "http://"+live.cluster.Agents[0].Address
	var document []byte
	for _, base := range []string{ctl, agent} {
		res, err := http.Get(base + "/openapi.yaml")
		must.OK(t, err)
		document, err = io.ReadAll(res.Body)
		must.OK(t, err)
		must.OK(t, res.Body.Close())
		if res.StatusCode != http.StatusOK || !strings.HasPrefix(res.Header.Get("Content-Type"), "application/yaml") {
			t.Fatalf("%s/openapi.yaml: %s", base, res.Status)
		}
	}
	doc, err := openapi3.NewLoader().LoadFromData(document)
	must.OK(t, err)
	must.OK(t, doc.Validate(ctx))
	for path, item := range doc.Paths.Map() {
		for method, o := range item.Operations() {
			roles := map[string]string{}
			if o.Security != nil {
				for _, way := range *o.Security {
					for scheme, needs := range way {
						roles[scheme] = strings.Join(needs, ", ")
					}
				}
			}
			if o.Summary == "" || roles["certificate"] == "" || roles["token"] != roles["certificate"] {
				t.Errorf("%s %s has the summary %q and needs %v", method, path, o.Summary, roles)
			}
		}
	}
	if role := (*doc.Paths.Value("/v1/topics/{name}").Delete.Security)[0]["certificate"]; !slices.Equal(role,
		[]string{"admin"}) {
		t.Errorf("a topic is deleted by %v", role)
	}
	for name, s := range doc.Components.Schemas {
		if s.Value.Type.Is("object") && name != "google.protobuf.Any" {
			// Reject undocumented fields.
			s.Value.AdditionalProperties = openapi3.AdditionalProperties{Has: new(false)}
		}
	}
	router, err := legacy.NewRouter(doc)
	must.OK(t, err)
	called := map[string]bool{}
	var receipt string
	call := func(method, base, path, body string, want int) map[string]any {
		t.Helper()
		req, err := http.NewRequestWithContext(ctx, method, base+path, strings.NewReader(body))
		must.OK(t, err)
		if body != "" {
			req.Header.Set("Content-Type", "application/json")
		}
		route, vars, err := router.FindRoute(req)
		if err != nil {
			t.Fatalf("%s %s: %v", method, path, err)
		}
		called[method+" "+route.Path] = true
		input := &openapi3filter.RequestValidationInput{Request: req, PathParams: vars, Route: route,
			// The cluster has no access control.
			Options: &openapi3filter.Options{AuthenticationFunc: openapi3filter.NoopAuthenticationFunc}}
		if err := openapi3filter.ValidateRequest(ctx, input); err != nil {
			t.Errorf("%s %s: the request: %v", method, path, err)
		}
		req.Body = io.NopCloser(strings.NewReader(body))
		res, err := http.DefaultClient.Do(req)
		must.OK(t, err)
		raw, err := io.ReadAll(res.Body)
		must.OK(t, err)
		must.OK(t, res.Body.Close())
		if res.StatusCode != want {
			t.Errorf("%s %s: %s, want %d\n%s", method, path, res.Status, want, raw)
		}
		err = openapi3filter.ValidateResponse(ctx,
			&openapi3filter.ResponseValidationInput{RequestValidationInput: input, Status: res.StatusCode,
				Header: res.Header, Body: io.NopCloser(bytes.NewReader(raw))})
		if err != nil {
			t.Errorf("%s %s: the answer: %v", method, path, err)
		}
		var v map[string]any
		must.OK(t, json.Unmarshal(raw, &v))
		return v
	}
	call("POST", ctl, "/v1/topics", `{"name":"described","partitions":2,"retention":"3600s"}`, 200)
	call("GET", ctl, "/v1/topics", "", 200)
	call("GET", ctl, "/v1/topics/described", "", 200)
	call("GET", ctl, "/v1/topics/nothing", "", 404)
	call("POST", agent, "/v1/topics/described/produce", `{"records":[{"key":"aw==","value":"aGVsbG8="}]}`, 200)
	for _, r := range call("POST", agent, "/v1/topics/described/consume", `{"group":"g","wait":"10s"}`,
		200)["records"].([]any) {
		receipt = r.(map[string]any)["receipt"].(string)
	}
	call("POST", agent, "/v1/topics/described/extend", `{"receipts":["`+receipt+`"]}`, 200)
	call("POST", agent, "/v1/topics/described/ack", `{"receipts":["`+receipt+`","bad"]}`, 200)
	call("GET", ctl, "/v1/cluster/status", "", 200)
	call("GET", ctl, "/v1/cluster/members", "", 200)
	call("GET", ctl, "/v1/cluster/moves?history=true", "", 200)
	call("POST", ctl, "/v1/cluster/moves/described/0", `{"to":"nobody"}`, 404)
	call("DELETE", ctl, "/v1/cluster/moves/described/7", "", 404)
	call("POST", ctl, "/v1/cluster/members/agent-1/decommission", `{"dryRun":true}`, 200)
	call("DELETE", ctl, "/v1/cluster/members/nobody/decommission", "", 404)
	settings := call("GET", ctl, "/v1/cluster/settings", "", 200)["settings"].(map[string]any)
	if v := call("PATCH", ctl, "/v1/cluster/settings", `{"maxInFlightMoves":9}`,
		200); v["settings"].(map[string]any)["maxInFlightMoves"] != 9.0 || settings["maxInFlightMoves"] != 8.0 {
		t.Errorf("settings before %v, after %v", settings, v)
	}
	call("GET", ctl, "/v1/cluster/controllers", "", 200)
	call("POST", ctl, "/v1/cluster/controllers", `{"name":"ctl-9"}`, 400)
	call("DELETE", ctl, "/v1/cluster/controllers/ctl-9", "", 404)
	call("POST", ctl, "/v1/cluster/leader", `{"to":"ctl-9"}`, 404)
	call("GET", ctl, "/v1/controller?stateHash=true", "", 200)
	call("DELETE", ctl, "/v1/topics/described", "", 200)
	// Call every remaining GET route that has no path parameter.
	for path, item := range doc.Paths.Map() {
		if item.Get != nil && !strings.Contains(path, "{") && !called["GET "+path] {
			call("GET", ctl, path, "", 200)
		}
	}
	if len(called) < 22 {
		t.Errorf("only %d operations were called", len(called))
	}
}

// TestGRPC uses a stock gRPC client for calls, health checks and reflection, on a controller and on an agent.
func TestGRPC(t *testing.T) {
	ctx := within(t, 3*time.Minute)
	for address, services := range map[string][]string{
		live.cluster.Controllers[0].Address: {"naradplane.v1.ClusterService", "naradplane.v1.NodeService",
			"naradplane.v1.TopicService"},
		live.cluster.Agents[0].Address: {"naradnode.v1.DataService"},
	} {
		conn, err := grpc.NewClient(address, grpc.WithTransportCredentials(insecure.NewCredentials()))
		must.OK(t, err)
		defer conn.Close()
		health := grpc_health_v1.NewHealthClient(conn)
		for _, name := range append([]string{""}, services...) {
			res, err := health.Check(ctx, &grpc_health_v1.HealthCheckRequest{Service: name})
			if err != nil || res.GetStatus() != grpc_health_v1.HealthCheckResponse_SERVING {
				t.Errorf("health of %q at %s: %v %v", name, address, res, err)
			}
		}
		if _, err := health.Check(ctx,
			&grpc_health_v1.HealthCheckRequest{Service: "no.such.Service"}); status.Code(err) != codes.NotFound {
			t.Errorf("health of an unknown service: %v", err)
		}

		stream, err := grpc_reflection_v1.NewServerReflectionClient(conn).ServerReflectionInfo(ctx)
		must.OK(t, err)
		must.OK(t, stream.Send(&grpc_reflection_v1.ServerReflectionRequest{
			MessageRequest: &grpc_reflection_v1.ServerReflectionRequest_ListServices{},
		}))
		res, err := stream.Recv()
		must.OK(t, err)
		var names []string
		for _, s := range res.GetListServicesResponse().GetService() {
			names = append(names, s.GetName())
		}
		for _, name := range services {
			must.OK(t, stream.Send(&grpc_reflection_v1.ServerReflectionRequest{
				MessageRequest: &grpc_reflection_v1.ServerReflectionRequest_FileContainingSymbol{
					FileContainingSymbol: name,
				},
			}))
			file, err := stream.Recv()
			must.OK(t, err)
			if !slices.Contains(names, name) || len(file.GetFileDescriptorResponse().GetFileDescriptorProto()) == 0 {
				t.Errorf("reflection at %s: %v; of %s: %v", address, names, name, file)
			}
		}
		must.OK(t, stream.CloseSend())
	}
	conn, err := grpc.NewClient(live.cluster.Controllers[0].Address,
		grpc.WithTransportCredentials(insecure.NewCredentials()))
	must.OK(t, err)
	defer conn.Close()
	var members planev1.ListMembersResponse
	if err := conn.Invoke(ctx, "/naradplane.v1.ClusterService/ListMembers", &planev1.ListMembersRequest{},
		&members); err != nil || len(members.GetMembers()) < 3 {
		t.Errorf("members by gRPC: %v %v", err, &members)
	}
	err = conn.Invoke(ctx, "/naradplane.v1.TopicService/DescribeTopic", &planev1.DescribeTopicRequest{Name: "nothing"},
		&planev1.DescribeTopicResponse{})
	if d := status.Convert(err).Details(); status.Code(err) != codes.NotFound || len(d) != 1 ||
		d[0].(*planev1.ErrorDetail).GetReason() != planev1.ErrorReason_ERROR_REASON_NOT_FOUND {
		t.Errorf("a refusal by gRPC: %v %v", err, d)
	}
}
