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
