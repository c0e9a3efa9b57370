package driver_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/naradctl/naradctl-plane/driver"
)

// recorder is a driver that records its calls.
type recorder struct {
	calls []string
	err   error
}

func (r *recorder) note(call string, p driver.Partition) error {
	r.calls = append(r.calls, strings.TrimSpace(call+" "+p.Name+" "+p.Directory))
	return r.err
}

func (r *recorder) Describe(context.Context) (driver.Description, error) {
	return driver.Description{Version: "7", Needs: []string{"x86_64"}, Started: "a"}, r.note("describe",
		driver.Partition{})
}

func (r *recorder) Open(_ context.Context, p driver.Partition, fresh bool) error {
	if fresh {
		return r.note("open fresh", p)
	}
	return r.note("open", p)
}

func (r *recorder) Freeze(_ context.Context, p driver.Partition) (uint64, error) {
	return 1 << 60, r.note("freeze", p)
}

func (r *recorder) Close(_ context.Context, p driver.Partition) error { return r.note("close", p) }

func (r *recorder) Check(_ context.Context, p driver.Partition) (uint64, error) {
	return 7, r.note("check", p)
}

func (r *recorder) Files(_ context.Context, p driver.Partition, hold time.Duration) (driver.Files, error) {
	return driver.Files{Sealed: []string{"*.sst"}, Omitted: []string{"tmp"}}, r.note("files "+hold.String(), p)
}

func serve(t *testing.T, h http.Handler) *driver.Client {
	t.Helper()
	s := httptest.NewServer(h)
	t.Cleanup(s.Close)
	c, err := driver.Dial(strings.TrimPrefix(s.URL, "http://"), 5)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Shutdown)
	return c
}

func TestClientAndHandlerCarryEveryCall(t *testing.T) {
	ctx, r, p := context.Background(), &recorder{}, driver.Partition{Name: "tenants/3", Directory: "/data/3"}
	c := serve(t, driver.Handler(r))
	d, err := c.Describe(ctx)
	if err != nil || !cmp.Equal(d, driver.Description{Version: "7", Needs: []string{"x86_64"}, Started: "a"}) {
		t.Errorf("described as %+v, %v", d, err)
	}
	if err := errors.Join(c.Open(ctx, p, true), c.Open(ctx, p, false), c.Close(ctx, p)); err != nil {
		t.Error(err)
	}
	if at, err := c.Freeze(ctx, p); at != 1<<60 || err != nil {
		t.Errorf("frozen at %d, %v", at, err)
	}
	if at, err := c.Check(ctx, p); at != 7 || err != nil {
		t.Errorf("checked at %d, %v", at, err)
	}
	f, err := c.Files(ctx, p, 1500*time.Millisecond)
	if err != nil || !f.IsSealed("a/1.sst") || !f.IsOmitted("tmp/x/y") || f.IsOmitted("a/tmpx") {
		t.Errorf("files are %+v, %v", f, err)
	}
	want := []string{"describe", "open fresh tenants/3 /data/3", "open tenants/3 /data/3", "close tenants/3 /data/3",
		"freeze tenants/3 /data/3", "check tenants/3 /data/3", "files 2s tenants/3 /data/3"}
	if diff := cmp.Diff(want, r.calls); diff != "" {
		t.Errorf("calls (-want +got):\n%s", diff)
	}
}

func TestLateCallsDoNotReachTheDriver(t *testing.T) {
	ctx, r, p := context.Background(), &recorder{}, driver.Partition{Name: "tenants/3", Directory: "/data/3"}
	c := serve(t, driver.Handler(r))
	if _, err := c.Freeze(ctx, p); err != nil {
		t.Fatal(err)
	}
	if err := c.OpenLate(ctx, p); err == nil || !strings.Contains(err.Error(), "late") {
		t.Errorf("got %v", err)
	}
	if len(r.calls) != 1 {
		t.Errorf("the driver got %q", r.calls)
	}
}

func TestDriverErrorsReachTheCaller(t *testing.T) {
	r := &recorder{err: errors.New("disk 3 is missing")}
	c := serve(t, driver.Handler(r))
	err := c.Close(context.Background(), driver.Partition{Name: "tenants/3", Directory: "/data/3"})
	if err == nil || err.Error() != "close: driver error: disk 3 is missing" {
		t.Errorf("got %v", err)
	}
	if err := c.Close(context.Background(), driver.Partition{Name: "tenants/3", Directory: "data/3"}); err == nil ||
		len(r.calls) != 1 {
		t.Errorf("a relative path was taken: %v", err)
	}
}

// An HTTP server that is not a driver must never appear to confirm a freeze.
func TestAnythingButADriverIsAnError(t *testing.T) {
	for name, h := range map[string]http.HandlerFunc{
		"page": func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte("<html>hello</html>")) },
		"redirect": func(w http.ResponseWriter, r *http.Request) {
			http.Redirect(w, r, "/elsewhere", http.StatusTemporaryRedirect)
		},
		"missing": http.NotFound,
	} {
		t.Run(name, func(t *testing.T) {
			if at, err := serve(t, h).Freeze(context.Background(),
				driver.Partition{Name: "a/0", Directory: "/a"}); err == nil {
				t.Errorf("frozen at %d", at)
			}
		})
	}
}

func TestOnlyLocalAddressesAreAccepted(t *testing.T) {
	for address, good := range map[string]bool{
		"unix:/run/a.sock": true, "127.0.0.1:7600": true, "[::1]:7600": true, "localhost:7600": true,
		"unix:a.sock": false, "/run/a.sock": false, "10.0.0.1:7600": false, "example.org:80": false, ":7600": false,
		"0.0.0.0:7600": false, "http://127.0.0.1:7600": false,
	} {
		if err := driver.CheckAddress(address); good != (err == nil) {
			t.Errorf("%s: %v", address, err)
		}
	}
}

func TestUnlistedFeaturesAreNeverCalled(t *testing.T) {
	handler := driver.Handler(&recorder{})
	c := serve(t, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !strings.HasSuffix(r.URL.Path, "/Describe") {
			t.Errorf("the driver received %s", r.URL.Path)
		}
		handler.ServeHTTP(w, r)
	}))
	p := driver.Partition{Name: "a/0", Directory: "/a"}
	_, offerErr := c.Offer(t.Context(), p)
	_, preflightErr := c.Preflight(t.Context(), p, driver.Offer{})
	for _, err := range []error{c.Probe(t.Context(), p), offerErr, preflightErr} {
		if !errors.Is(err, errors.ErrUnsupported) {
			t.Errorf("got %v", err)
		}
	}
}

func TestAMissingContentTypeIsNamed(t *testing.T) {
	c := serve(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte("{}")) }))
	if _, err := c.Describe(t.Context()); err == nil || !strings.Contains(err.Error(), "application/json") {
		t.Errorf("got %v", err)
	}
}
