package access

import (
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/naradctl/naradctl-plane/internal/cluster"
)

func TestRefusalByAnOutdatedListIsRetryable(t *testing.T) {
	for want, outdated := range map[int]error{
		http.StatusForbidden:          nil,
		http.StatusServiceUnavailable: cluster.Unavailable(cluster.CauseBusy, "stalled"),
	} {
		none := func() []string { return nil }
		g := &Guard{
			Access: func() cluster.Access { return cluster.Access{Enforced: true} }, Controllers: none, Nodes: none,
			Outdated: func() error { return outdated },
		}
		w := httptest.NewRecorder()
		g.Wrap(Routes(), http.NotFoundHandler()).ServeHTTP(w, httptest.NewRequest(http.MethodGet, "/v1/topics", nil))
		if w.Code != want {
			t.Errorf("got %d, want %d: %s", w.Code, want, w.Body)
		}
	}
}
