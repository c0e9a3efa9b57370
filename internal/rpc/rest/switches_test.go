package rest

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func TestSwitchesAreRequired(t *testing.T) {
	o := newOracle(t)
	const enforced, maintenance = "/v1/cluster/access/enforced", "/v1/cluster/members/a/maintenance"
	for _, c := range []struct{ target, body, missing string }{
		{enforced, "", "enforced"},
		{enforced, "{}", "enforced"},
		{enforced, `{"enforced":null}`, "enforced"},
		{enforced, `{"enforced":false}`, ""},
		{enforced, `{"enforced":true}`, ""},
		{enforced + "?enforced=false", "", ""},
		{maintenance, `{"reason":"maintenance"}`, "maintenance"},
		{maintenance + "?reason=kernel", "", "maintenance"},
		{maintenance, `{"maintenance":false,"noReturn":true}`, ""},
		{maintenance + "?maintenance=true", `{"reason":"kernel"}`, ""},
	} {
		w := httptest.NewRecorder()
		o.procedure = ""
		o.ours.ServeHTTP(w, httptest.NewRequest(http.MethodPut, c.target, strings.NewReader(c.body)))
		if refused := c.missing != ""; (o.procedure == "") != refused || (w.Code == http.StatusBadRequest) != refused ||
			!strings.Contains(w.Body.String(), c.missing) {
			t.Errorf("%s %s: %d %s, want %q to be missing", c.target, c.body, w.Code, w.Body, c.missing)
		}
	}
}
