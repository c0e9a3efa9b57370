package api

import (
	"net/http"
	"testing"

	"github.com/naradctl/naradctl-plane/fsm"
	"github.com/naradctl/naradctl-plane/internal/cluster"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/proto/naradplane/v1/planev1connect"
)

// Version 0.3 decoded a REST path twice, and 0.4 once. Scripts written for either revoke the grant that they mean.
func TestRevokeAcceptsReleasedSpellings(t *testing.T) {
	l := newLab(t, 3, fsm.Options{}, nil)
	l.join(1, "a")
	url := "http://" + l.addr[1] + "/v1/cluster/access"
	grant := func(name, fields string) {
		t.Helper()
		code, body := l.rest(http.MethodPost, url, `{"grant":{"name":"`+name+`",`+fields+`}}`)
		if code != http.StatusOK {
			t.Fatalf("grant %s: %d %s", name, code, body)
		}
	}
	for _, name := range []string{"svc:ci", "ann@example.com", "50%", "a:b", "a%3Ab"} {
		grant(name, `"role":"ACCESS_VIEWER"`)
	}
	grant("node:n1", `"host":"n1.example"`)
	grant("controller:c9", `"host":"c9.example"`)

	_, err := planev1connect.NewAccessServiceClient(l.client(2)).RevokeAccess(l.ctx,
		&planev1.RevokeAccessRequest{Name: "svc%3Aci"})
	l.refused(cluster.ReasonNotFound, err)
	for _, c := range []struct{ path, name string }{
		{"svc%253Aci", "svc:ci"}, {"ann%2540example.com", "ann@example.com"}, {"50%2525", "50%"},
		{"node%253an1", "node:n1"}, {"controller%253Ac9", "controller:c9"},
		{"a%253Ab", "a%3Ab"}, {"a%3Ab", "a:b"},
	} {
		code, body := l.rest(http.MethodDelete, url+"/"+c.path, "")
		if _, left := fsm.Get(l.g.Member(1).Machine, fsm.Reader.Access).Grant(c.name); left || code != http.StatusOK {
			t.Errorf("%s did not revoke %s: %d %s", c.path, c.name, code, body)
		}
	}
}

// A value that the state cannot represent must not turn into a permanent grant or another role.
func TestGrantIsNeverWiderThanRequested(t *testing.T) {
	l := newLab(t, 3, fsm.Options{}, nil)
	l.join(1, "a")
	for _, fields := range []string{
		`"role":"ACCESS_VIEWER","expiresAt":"1970-01-01T00:00:00Z"`,
		`"role":"ACCESS_VIEWER","expiresAt":"1400-01-01T00:00:00Z"`,
		`"role":-253`,
	} {
		request := `{"grant":{"name":"ci",` + fields + `}}`
		code, body := l.rest(http.MethodPost, "http://"+l.addr[1]+"/v1/cluster/access", request)
		if code != http.StatusBadRequest {
			t.Errorf("%s: %d %s", fields, code, body)
		}
	}
}
