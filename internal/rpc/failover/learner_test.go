package failover

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/naradctl/naradctl-plane/internal/backoff"
)

// daemons is a network in which each address has a daemon of the given cluster, which echoes the request's body.
type daemons map[string]string

func (d daemons) RoundTrip(r *http.Request) (*http.Response, error) {
	cluster, up := d[r.URL.Host]
	if !up {
		<-r.Context().Done()
		return nil, r.Context().Err()
	}
	var body []byte
	if r.Body != nil {
		body, _ = io.ReadAll(r.Body)
	}
	echo := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write(body) })
	w := httptest.NewRecorder()
	OwnClusterOnly(func() string { return cluster }, func(*http.Request) {}, echo).ServeHTTP(w, r)
	return w.Result(), nil
}

func TestLearnerFollowsOnlyAMajority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := daemons{"c1": "test", "c2": "prod", "c3": "prod", "agent": "prod", "reused": "test", "older": ""}
		client := &http.Client{Transport: NewLearner(network, false, []string{"c1", "c2", "c3"})}
		reaches := func(address string, want bool) {
			t.Helper()
			backoff.Sleep(t.Context(), resurveyAfter) // uses the fake clock
			res, err := client.Post("http://"+address, "text/plain", strings.NewReader("record"))
			if err != nil {
				if _, stray := errors.AsType[*StrayError](err); want || !stray || !neverApplied(err) {
					t.Errorf("%s in %v: %v", address, network, err)
				}
				return
			}
			defer res.Body.Close()
			if body, _ := io.ReadAll(res.Body); !want || string(body) != "record" {
				t.Errorf("%s in %v has accepted %q", address, network, body)
			}
		}
		reaches("c1", false)
		reaches("reused", false)
		reaches("agent", true)
		reaches("older", true)

		delete(network, "c2")
		delete(network, "c3")
		reaches("c1", false)
		reaches("agent", true)

		network["c2"] = "restored,prod"
		reaches("c2", true)

		network["c2"], network["c3"] = "rebuilt", "rebuilt"
		reaches("c2", true)
		reaches("agent", false)
	})
}

func TestDaemonWithoutAClusterRefusesUpgrades(t *testing.T) {
	r := httptest.NewRequest(http.MethodGet, "http://new", nil)
	r.Header.Set("Upgrade", "frames")
	res, err := sendWithin("prod", daemons{"new": ""}, r)
	if err != nil || res.StatusCode != http.StatusServiceUnavailable {
		t.Errorf("%v, %v", res, err)
	}
}
