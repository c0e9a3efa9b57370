package rest

import (
	"bytes"
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/naradctl/naradctl-plane/proto/naradplane/v1/planev1connect"
)

func TestCompressedBodyIsBounded(t *testing.T) {
	url := serve(t)
	small := compress([]byte(`{"name":"t"}`))
	for name, tc := range map[string]struct {
		body []byte
		want int
	}{
		"small":     {small, http.StatusOK},
		"large":     {compress([]byte(`{"name":"` + strings.Repeat("x", limit) + `"}`)), 413},
		"truncated": {small[:len(small)-1], http.StatusBadRequest},
		"plain":     {[]byte(`{"name":"t"}`), http.StatusBadRequest},
	} {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, url+"/v1/topics", bytes.NewReader(tc.body))
		if err != nil {
			t.Fatal(err)
		}
		req.Header.Set("Content-Encoding", "gzip")
		res, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		if err := res.Body.Close(); err != nil || res.StatusCode != tc.want {
			t.Errorf("%s: %s, %v, want %d", name, res.Status, err, tc.want)
		}
	}
}

// Interceptors see a REST call's headers, which carry its trace, and its deadline. They can withhold the response.
func TestInterceptorsApplyToREST(t *testing.T) {
	var trace string
	var deadline time.Time
	server := connect.NewServer(func(next connect.ServerFunc) connect.ServerFunc {
		return func(ctx context.Context, spec connect.Spec, stream connect.ServerStream) error {
			info, _ := connect.CallInfoForServerContext(ctx)
			trace = info.RequestHeader().Get("traceparent")
			deadline, _ = ctx.Deadline()
			if err := next(ctx, spec, stream); err != nil {
				t.Error(err)
			}
			return connect.NewError(connect.CodePermissionDenied, "revoked")
		}
	})
	planev1connect.RegisterTopicServiceHandler(server, topics{})
	h, err := NewHandler(Options{Server: server, MaxBytes: limit})
	if err != nil {
		t.Fatal(err)
	}
	w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/v1/topics/secret", nil)
	r.Header.Set("Traceparent", "abc")
	r.Header.Set(timeoutHeader, "3600")
	earliest := time.Now().Add(time.Hour)
	h.ServeHTTP(w, r)
	if trace != "abc" || deadline.Before(earliest) || deadline.After(time.Now().Add(time.Hour)) {
		t.Errorf("trace %q and deadline %v, want abc and %v", trace, deadline, earliest)
	}
	if w.Code != http.StatusForbidden || strings.Contains(w.Body.String(), "secret") {
		t.Errorf("%d: %s", w.Code, w.Body)
	}
}

func TestTimeoutHeaders(t *testing.T) {
	for want, h := range map[time.Duration]http.Header{
		0:                      {},
		300 * time.Millisecond: {connectTimeoutHeader: {"300"}},
		2 * time.Second:        {connectTimeoutHeader: {"300"}, timeoutHeader: {"2"}},
	} {
		if got, given, err := timeoutOf(h); got != want || given != (want > 0) || err != nil {
			t.Errorf("%v: %s, %t, %v, want %s", h, got, given, err, want)
		}
	}
}

func TestCharsetSpellings(t *testing.T) {
	for kind, want := range map[string]bool{
		"application/json;charset=UTF-8": true, "Application/JSON; charset=utf-8": true,
		"application/json; charset=utf-16": false, "text/plain;charset=UTF-8": false,
	} {
		if e := checkFormat(http.Header{"Content-Type": {kind}}); (e == nil) != want {
			t.Errorf("%s: %v", kind, e)
		}
	}
}

func TestOnlyPartitionsHaveASecondSpelling(t *testing.T) {
	for path, want := range map[string]string{
		"/v1/cluster/access/a%253Ab":        "/v1/cluster/access/a%253Ab",
		"/v1/cluster/plan/a.b%2F0":          "/v1/cluster/plan/a.b/0",
		"/v1/cluster/moves/a%2f12/retry":    "/v1/cluster/moves/a/12/retry",
		"/v1/cluster/partitions/a%2F0/pin":  "/v1/cluster/partitions/a/0/pin",
		"/v1/cluster/moves/a%2F0%2Fretry":   "/v1/cluster/moves/a%2F0%2Fretry",
		"/v1/topics/orders%2Fgroups%2Fmain": "/v1/topics/orders%2Fgroups%2Fmain",
	} {
		var got string
		h := NormalizePaths(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			got = r.URL.EscapedPath()
		}))
		if h.ServeHTTP(nil, httptest.NewRequest(http.MethodGet, path, nil)); got != want {
			t.Errorf("%s is routed as %s, want %s", path, got, want)
		}
	}
}
