package access

import (
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

const (
	controllerAddress = "c1.example:7400"
	nodeAddress       = "n1.example:7500"

	adminCall = "/naradplane.v1.AccessService/GrantAccess"
	peerCall  = "/naradnode.v1.OwnerService/Append"
	nodeCall  = "/naradplane.v1.NodeService/RegisterNode"
)

var allRoutes = Routes()

func guardOf(list *cluster.Access) *Guard {
	nodes := map[cluster.NodeID]string{"n1": nodeAddress, "n2": "n2.example:7500"}
	return &Guard{
		Access:      func() cluster.Access { return *list },
		Controllers: func() []string { return []string{controllerAddress} },
		Nodes:       func() []string { return slices.Collect(maps.Values(nodes)) },
		Node:        func(id cluster.NodeID) (string, bool) { return nodes[id], nodes[id] != "" },
	}
}

func certFor(hosts ...string) *x509.Certificate {
	return &x509.Certificate{Subject: pkix.Name{CommonName: "caller"}, DNSNames: hosts}
}

// admit checks a TLS request. headers are pairs of name and value.
func admit(g *Guard, cert *x509.Certificate, path string, headers ...string) (*Caller, error) {
	r := httptest.NewRequest(http.MethodPost, path, nil)
	r.TLS = &tls.ConnectionState{}
	if cert != nil {
		r.TLS.PeerCertificates = []*x509.Certificate{cert}
	}
	for pair := range slices.Chunk(headers, 2) {
		r.Header.Set(pair[0], pair[1])
	}
	return g.check(r, routeOf(allRoutes, r))
}

func TestOnlyAdmittedHostsBecomeNodes(t *testing.T) {
	list := cluster.Access{Enforced: true, ExactHosts: true}.
		With(cluster.Grant{Name: "node:new", Host: "New.Example."}).
		With(cluster.Grant{Name: "node:n2", Host: "moved.example"}).
		With(cluster.Grant{Name: "node:late", Host: "late.example", Expires: time.Now().Add(-time.Hour)}).
		With(cluster.Grant{Name: "caller", Role: cluster.RoleOperator})
	for _, c := range []struct{ name, san, node, host, refusal string }{
		{"member", "n1.example", "n1", "n1.example", ""},
		{"second agent on a member's host", "n1.example", "n1b", "n1.example", ""},
		{"admitted", "new.example", "new", "new.example", ""},
		{"admitted at a new address", "moved.example", "n2", "moved.example", ""},
		{"user with a SAN", "alice", "alice", "alice", "access admit alice --host alice"},
		{"admitted under another id", "new.example", "other", "new.example", "not admitted"},
		{"admitted id on another host", "other.example", "new", "other.example", "not admitted"},
		{"expired admission", "late.example", "late", "late.example", "not admitted"},
		{"id of another member", "n2.example", "n1", "n2.example", "is registered at"},
		{"address of another host", "new.example", "new", "n1.example", "does not name the host"},
		{"wildcard", "*.example", "new", "new.example", "does not name the host"},
	} {
		caller, err := admit(guardOf(&list), certFor(c.san), nodeCall)
		if err == nil {
			err = caller.actFor(&planev1.RegisterNodeRequest{NodeId: c.node, Address: c.host + ":7500"})
		}
		if (err == nil) != (c.refusal == "") || err != nil && !strings.Contains(err.Error(), c.refusal) {
			t.Errorf("%s: got %v, want %q", c.name, err, c.refusal)
		}
	}
	if _, err := admit(guardOf(&list), certFor("new.example"), adminCall); err == nil {
		t.Error("an admitted node has a controller's access")
	}
}

func TestHeadersGiveNoAuthority(t *testing.T) {
	list := cluster.Access{}.With(cluster.Grant{Name: "ci", Role: cluster.RoleViewer, TokenHash: HashToken("t")})
	g := guardOf(&list)
	if _, err := admit(g, nil, adminCall, ForwardedHeader, "1"); err == nil {
		t.Error("the forwarded header stands in for credentials")
	}
	if c, _ := admit(g, certFor(), adminCall, ForwardedHeader, "1"); c.Forwarded() {
		t.Error("a user counts as a forwarding controller")
	}
	list.Enforced = true
	if _, err := admit(g, certFor("n1.example"), peerCall, ForwardedHeader, "1"); err == nil {
		t.Error("an agent may forward requests")
	}
	if _, err := admit(g, certFor("c1.example"), adminCall, ForwardedHeader, "1"); err == nil {
		t.Error("a forwarded anonymous request has the forwarder's access")
	}
	if _, err := admit(g, certFor("n1.example"), peerCall, "Authorization", "Bearer t"); err == nil {
		t.Error("a token has the access of the connection's certificate")
	}
	if _, err := admit(g, nil, "/grpc.health.v1.Health/Check", "Authorization", "bearer t"); err != nil {
		t.Errorf("the scheme is case-sensitive: %v", err)
	}
	for host, want := range map[string]bool{"c1.example": true, "n1.example": false, "alice": false} {
		c, err := admit(g, certFor(host), "/grpc.health.v1.Health/Check")
		if err != nil || c.SpeaksForControllers() != want {
			t.Errorf("%s may announce controllers: want %t, error %v", host, want, err)
		}
	}
}

// TestWildcardMigration replaces a shared wildcard certificate host by host. No daemon is locked out at any step.
func TestWildcardMigration(t *testing.T) {
	wildcard := certFor("*.example")
	served := map[string]*x509.Certificate{controllerAddress: wildcard, nodeAddress: wildcard}
	addresses := []string{controllerAddress, nodeAddress, "192.0.2.1:7500"}
	list := cluster.Access{Enforced: true} // as an earlier release stored it
	g := guardOf(&list)
	enforce := func(down string) {
		list.WildcardHosts = WildcardHosts(list, addresses, func(address string) (*x509.Certificate, error) {
			if address == down {
				return nil, errors.New("unreachable")
			}
			return served[address], nil
		})
		list.ExactHosts = true
	}
	expect := func(step string, asController, asNode bool, warning string) {
		t.Helper()
		for address, path := range map[string]string{controllerAddress: adminCall, nodeAddress: peerCall} {
			if _, err := admit(g, served[address], path); err != nil {
				t.Errorf("%s: %s is locked out: %v", step, address, err)
			}
		}
		for path, want := range map[string]bool{adminCall: asController, peerCall: asNode} {
			if _, err := admit(g, wildcard, path); (err == nil) != want {
				t.Errorf("%s: wildcard calls %s: %v", step, path, err)
			}
		}
		if got := strings.Join(Warnings(list, addresses), ""); (got == "") != (warning == "") ||
			!strings.Contains(got, warning) {
			t.Errorf("%s: warning %q, want %q", step, got, warning)
		}
	}
	expect("upgraded", true, true, "access enforce on")
	enforce("")
	expect("enforced again", true, true, "covers c1.example, n1.example has")
	served[controllerAddress] = certFor("C1.example")
	enforce(nodeAddress)
	expect("controller migrated, node down", false, true, "covers n1.example has")
	served[nodeAddress] = certFor("n1.example")
	enforce(controllerAddress)
	expect("all migrated, controller down", false, false, "")
}

func TestUnlistedRoutesSuggestNoGrant(t *testing.T) {
	list := cluster.Access{Enforced: true}.With(cluster.Grant{Name: "caller", Role: cluster.RoleOperator})
	handler := guardOf(&list).Wrap(allRoutes, http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		t.Errorf("%s %s has passed the guard", r.Method, r.URL)
	}))
	for _, c := range []struct {
		method, path string
		status       int
		allow        string
	}{
		{"GET", "/v1/topic", 404, ""},
		{"GET", "/v1//topics", 404, ""},
		{"GET", "/v1/cluster/members/a1/evacuation", 405, "POST"},
		{"PUT", "/v1/topics", 405, "GET,POST"},
		{"POST", "/metrics", 405, "GET"},
		{"POST", "/naradplane.v1.ClusterService/ListMember", 404, ""},
		{"POST", adminCall, 403, ""},
	} {
		r, w := httptest.NewRequest(c.method, c.path, nil), httptest.NewRecorder()
		r.TLS = &tls.ConnectionState{PeerCertificates: []*x509.Certificate{certFor()}}
		handler.ServeHTTP(w, r)
		if w.Code != c.status || w.Header().Get("Allow") != c.allow ||
			strings.Contains(w.Body.String(), "--role admin") != (c.status == http.StatusForbidden) {
			t.Errorf("%s %s: %d, Allow %q: %s", c.method, c.path, w.Code, w.Header().Get("Allow"), w.Body)
		}
	}
}
