package clients_test

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/getkin/kin-openapi/openapi3"
	"github.com/getkin/kin-openapi/openapi3filter"
	"github.com/getkin/kin-openapi/routers"
	"github.com/getkin/kin-openapi/routers/legacy"

	"github.com/naradctl/naradctl-plane/proto/openapi"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

const jsonLines = "application/x-ndjson"

func init() { openapi3filter.RegisterBodyDecoder(jsonLines, openapi3filter.JSONBodyDecoder) }

// described is a live daemon with the OpenAPI document that it serves.
type described struct {
	*testing.T
	base   string
	doc    *openapi3.T
	router routers.Router
	called map[string]bool
}

func describe(t *testing.T, p *harness.Process) *described {
	t.Helper()
	d := &described{T: t, base: "http://" + p.Address, called: map[string]bool{}}
	res, text := d.send("GET", "/openapi.yaml", "")
	if res.StatusCode != http.StatusOK || res.Header.Get("Content-Type") != "application/yaml" {
		t.Fatalf("%s/openapi.yaml: %s", d.base, res.Status)
	}
	var err error
	d.doc, err = openapi3.NewLoader().LoadFromData(text)
	must.OK(t, err)
	must.OK(t, d.doc.Validate(t.Context()))
	if servers := d.doc.Servers; len(servers) != 1 || servers[0].URL != "/" {
		t.Errorf("%s does not name itself as the only server: %v", p.Name, servers)
	}
	d.doc.Servers = nil // the router does not resolve a relative URL
	for _, s := range d.doc.Components.Schemas {
		if s.Value.Type.Is("object") {
			// Reject undocumented fields.
			s.Value.AdditionalProperties = openapi3.AdditionalProperties{Has: new(false)}
		}
	}
	d.router, err = legacy.NewRouter(d.doc)
	must.OK(t, err)
	return d
}

func (d *described) request(method, path, body string) *http.Request {
	req, err := http.NewRequestWithContext(d.Context(), method, d.base+path, strings.NewReader(body))
	must.OK(d, err)
	if body != "" {
		req.Header.Set("Content-Type", "application/json")
	}
	return req
}

func (d *described) send(method, path, body string) (*http.Response, []byte) {
	return d.do(d.request(method, path, body))
}

func (d *described) do(req *http.Request) (*http.Response, []byte) {
	res, err := http.DefaultClient.Do(req)
	must.OK(d, err)
	var text []byte
	if res.Header.Get("Content-Type") == jsonLines {
		text, err = bufio.NewReader(res.Body).ReadBytes('\n') // a watch never ends, and its schema describes one line
	} else {
		text, err = io.ReadAll(res.Body)
	}
	must.OK(d, err)
	must.OK(d, res.Body.Close())
	return res, text
}

// call validates a request and its response against the document, and returns the response.
func (d *described) call(method, path, body string, want int) (answer map[string]any) {
	d.Helper()
	req := d.request(method, path, body)
	route, vars, err := d.router.FindRoute(req)
	if err != nil {
		d.Fatalf("%s %s: %v", method, path, err)
	}
	d.called[method+" "+route.Path] = true
	input := &openapi3filter.RequestValidationInput{Request: req, PathParams: vars, Route: route,
		// The cluster has no access control.
		Options: &openapi3filter.Options{AuthenticationFunc: openapi3filter.NoopAuthenticationFunc}}
	if err := openapi3filter.ValidateRequest(d.Context(), input); err != nil {
		d.Errorf("%s %s: the request: %v", method, path, err)
	}
	res, text := d.send(method, path, body)
	if res.StatusCode != want {
		d.Errorf("%s %s: %s, want %d\n%s", method, path, res.Status, want, text)
	}
	err = openapi3filter.ValidateResponse(d.Context(), &openapi3filter.ResponseValidationInput{
		RequestValidationInput: input, Status: res.StatusCode, Header: res.Header,
		Body: io.NopCloser(bytes.NewReader(text)),
	})
	if err != nil {
		d.Errorf("%s %s: the response: %v", method, path, err)
	}
	must.OK(d, json.Unmarshal(text, &answer))
	return answer
}

// refusal sends a request that must be refused, validates the error against the document, and returns its HTTP status
// and reason, such as "404 NOT_FOUND".
func (d *described) refusal(req *http.Request) string {
	d.Helper()
	res, text := d.do(req)
	var body map[string]any
	must.OK(d, json.Unmarshal(text, &body))
	schema := d.doc.Components.Responses["Error"].Value.Content.Get(res.Header.Get("Content-Type")).Schema.Value
	if err := schema.VisitJSON(body); err != nil || body["details"] == nil {
		d.Fatalf("%s %s: %s %s: %v", req.Method, req.URL, res.Status, text, err)
	}
	reason := body["details"].([]any)[0].(map[string]any)["reason"].(string)
	return fmt.Sprint(res.StatusCode, " ", strings.TrimPrefix(reason, "ERROR_REASON_"))
}

// operations returns a document's operations by route, such as "GET /v1/topics".
func operations(doc *openapi3.T) map[string]*openapi3.Operation {
	all := map[string]*openapi3.Operation{}
	for path, item := range doc.Paths.Map() {
		for method, o := range item.Operations() {
			all[method+" "+path] = o
		}
	}
	return all
}

// TestOpenAPI validates the responses of live daemons against the OpenAPI documents that they serve.
func TestOpenAPI(t *testing.T) {
	ctl, agent := describe(t, live.cluster.Controllers[1]), describe(t, live.cluster.Agents[0])
	var receipt string
	ctl.call("POST", "/v1/topics", `{"name":"described","partitions":2,"retention":"3600s"}`, 200)
	ctl.call("GET", "/v1/topics", "", 200)
	ctl.call("GET", "/v1/topics/described", "", 200)
	ctl.call("GET", "/v1/topics/nothing", "", 404)
	agent.call("POST", "/v1/topics/described/produce", `{"records":[{"key":"aw==","value":"aGVsbG8="}]}`, 200)
	for _, r := range agent.call("POST", "/v1/topics/described/consume", `{"group":"g","wait":"10s"}`,
		200)["records"].([]any) {
		receipt = r.(map[string]any)["receipt"].(string)
	}
	agent.call("POST", "/v1/topics/described/extend", `{"receipts":["`+receipt+`"]}`, 200)
	agent.call("POST", "/v1/topics/described/ack", `{"receipts":["`+receipt+`","bad"]}`, 200)
	ctl.call("GET", "/v1/cluster/status", "", 200)
	ctl.call("GET", "/v1/cluster/members", "", 200)
	ctl.call("GET", "/v1/cluster/members/agent-1", "", 200)
	ctl.call("GET", "/v1/cluster/members/agent-1/decommission", "", 200)
	ctl.call("GET", "/v1/cluster/moves?history=true", "", 200)
	ctl.call("POST", "/v1/cluster/moves/described/0", `{"to":"nobody"}`, 404)
	ctl.call("DELETE", "/v1/cluster/moves/described/7", "", 404)
	ctl.call("POST", "/v1/cluster/members/agent-1/decommission", `{"dryRun":true}`, 200)
	ctl.call("DELETE", "/v1/cluster/members/nobody/decommission", "", 404)
	settings := ctl.call("GET", "/v1/cluster/settings", "", 200)["settings"].(map[string]any)
	if v := ctl.call("PATCH", "/v1/cluster/settings", `{"maxInFlightMoves":9}`,
		200); v["settings"].(map[string]any)["maxInFlightMoves"] != 9.0 || settings["maxInFlightMoves"] != 8.0 {
		t.Errorf("settings before %v, after %v", settings, v)
	}
	ctl.call("GET", "/v1/cluster/controllers", "", 200)
	ctl.call("POST", "/v1/cluster/controllers", `{"name":"ctl-9"}`, 400)
	ctl.call("DELETE", "/v1/cluster/controllers/ctl-9", "", 404)
	ctl.call("POST", "/v1/cluster/leader", `{"to":"ctl-9"}`, 404)
	ctl.call("GET", "/v1/controller?stateHash=true", "", 200)
	ctl.call("DELETE", "/v1/topics/described", "", 200)
	// Call every remaining GET route that has no path parameter.
	for _, d := range []*described{ctl, agent} {
		for route := range operations(d.doc) {
			if path, ok := strings.CutPrefix(route, "GET "); ok && !strings.Contains(path, "{") && !d.called[route] {
				d.call("GET", path, "", 200)
			}
		}
	}
	if n := len(ctl.called) + len(agent.called); n < 24 {
		t.Errorf("only %d operations were called", n)
	}
}

// TestOpenAPIListsOnlyServedRoutes sends every route to both daemons, with an unknown parameter so that it has no
// effect. A daemon must parse the request if and only if its document lists the route.
func TestOpenAPIListsOnlyServedRoutes(t *testing.T) {
	complete, err := openapi3.NewLoader().LoadFromData(openapi.Document)
	must.OK(t, err)
	parameter := regexp.MustCompile(`\{\w+\}`)
	for daemon, p := range map[string]*harness.Process{
		"controller": live.cluster.Controllers[1], "agent": live.cluster.Agents[0],
	} {
		d := describe(t, p)
		listed := operations(d.doc)
		for route, o := range operations(complete) {
			method, path, _ := strings.Cut(parameter.ReplaceAllString(route, "1"), " ")
			body := ""
			if o.RequestBody != nil {
				body = `{"unknownField":1}`
			}
			got := d.refusal(d.request(method, path+"?unknownField=1", body))
			served, tagged := got == "400 INVALID", slices.Contains(o.Tags, daemon)
			if served != tagged || served != (listed[route] != nil) {
				t.Errorf("%s: the %s answers %s; tagged: %t, listed: %t", route, daemon, got, tagged,
					listed[route] != nil)
			}
		}
		for _, route := range slices.Sorted(maps.Keys(listed)) {
			if listed[route].Servers != nil {
				t.Errorf("%s: the %s refers to another server", route, daemon)
			}
		}
	}
}

// TestOpenAPIDescribesErrors provokes errors in the services, the decoding and the routing.
func TestOpenAPIDescribesErrors(t *testing.T) {
	ctl, agent := describe(t, live.cluster.Controllers[1]), describe(t, live.cluster.Agents[0])
	ctl.call("POST", "/v1/topics", `{"name":"refusing","partitions":1}`, 200)
	defer ctl.call("DELETE", "/v1/topics/refusing", "", 200)
	for _, tc := range []struct {
		d                        *described
		method, path, body, want string
	}{
		{ctl, "POST", "/v1/topics", `{"name":"refusing","partitions":2}`, "409 ALREADY_EXISTS"},
		{ctl, "POST", "/v1/topics", `{"name":`, "400 INVALID"},
		{ctl, "POST", "/v1/topics", `{"name":"a b","partitions":1}`, "400 INVALID"},
		{ctl, "PUT", "/v1/topics", `{}`, "405 INVALID"},
		{ctl, "GET", "/v1/nothing", "", "404 NOT_FOUND"},
		{ctl, "GET", "/v1/cluster/members/nobody", "", "404 NOT_FOUND"},
		{ctl, "GET", "/v1/cluster/members/nobody/decommission", "", "404 NOT_FOUND"},
		{ctl, "GET", "/v1/cluster/members/a%20b/decommission", "", "400 INVALID"},
		{ctl, "GET", "/v1/cluster/members/a%2Fb", "", "400 INVALID"},
		{ctl, "POST", "/v1/cluster/members/agent-1/forget", `{"acceptLoss":true}`, "400 BLOCKED"},
		{ctl, "POST", "/v1/topics/refusing/produce", `{}`, "400 NOT_OWNER"},
		{agent, "GET", "/v1/cluster/status", "", "404 NOT_FOUND"},
		{agent, "POST", "/v1/topics/nothing/produce", `{"records":[{"value":"aw=="}]}`, "404 NOT_FOUND"},
		{agent, "GET", "/v1/topics/refusing/partitions/x/records", "", "400 INVALID"},
	} {
		if got := tc.d.refusal(tc.d.request(tc.method, tc.path, tc.body)); got != tc.want {
			t.Errorf("%s %s %s: %s, want %s", tc.method, tc.path, tc.body, got, tc.want)
		}
	}
	crossSite := ctl.request("POST", "/v1/topics", `{}`)
	crossSite.Header.Set("Sec-Fetch-Site", "cross-site")
	if got := ctl.refusal(crossSite); got != "403 FORBIDDEN" {
		t.Errorf("a cross-site request: %s", got)
	}
}
