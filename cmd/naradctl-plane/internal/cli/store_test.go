package cli

import (
	"context"
	"errors"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/driver"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

// careless is a faulty driver that opens any directory and never freezes.
type careless struct{ down bool }

func (c careless) Describe(context.Context) (driver.Description, error) {
	if c.down {
		return driver.Description{}, errors.New("not now")
	}
	return driver.Description{Version: "1"}, nil
}

func (careless) Open(_ context.Context, p driver.Partition, _ bool) error {
	return os.MkdirAll(p.Directory, 0o700)
}

func (careless) Freeze(context.Context, driver.Partition) (uint64, error) { return 0, nil }

func (careless) Close(context.Context, driver.Partition) error { return nil }

func (careless) Check(context.Context, driver.Partition) (uint64, error) { return 0, nil }

func (careless) Files(context.Context, driver.Partition, time.Duration) (driver.Files, error) {
	return driver.Files{}, nil
}

func TestStoreTestSaysWhatIsWrongAndWhy(t *testing.T) {
	s := httptest.NewServer(driver.Handler(careless{}))
	defer s.Close()
	dir := t.TempDir()
	address := strings.TrimPrefix(s.URL, "http://")
	got := run(t, "", "store", "test", address, "--dir", dir, "--write", "true", "--read", "true")
	for _, want := range []string{
		"ok         it reports a stable version", "FAILED     an empty directory is refused unless the partition is " +
			"new: it was opened", "why it matters: an unmounted disk",
		"FAILED     a freeze ends writing", "not tried  a frozen partition stays frozen when the driver crashes",
	} {
		if !strings.Contains(got.stdout, want) {
			t.Errorf("%q is missing in %s", want, got)
		}
	}
	got.is(t, codeRefused, "refused: ", "do not move data")
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("it has left %v, %v", left, err)
	}
}

func TestStoreTestRefusesToStart(t *testing.T) {
	s := httptest.NewServer(driver.Handler(careless{down: true}))
	defer s.Close()
	address, full := strings.TrimPrefix(s.URL, "http://"), t.TempDir()
	t.Setenv("TMPDIR", t.TempDir())
	must.OK(t, os.WriteFile(filepath.Join(full, "mine"), nil, 0o600))
	for _, tc := range []struct {
		args []string
		code int
		want string
	}{
		{[]string{address}, codeError, "the driver does not answer: describe: driver error: not now"},
		{[]string{"unix:" + full + "/a.sock"}, codeError, "/a.sock"},
		{[]string{full + "/a.sock"}, codeUsage, "unix:/path"},
		{[]string{"exec:/nowhere.yaml"}, codeUsage, "/nowhere.yaml"},
		{[]string{address, "--dir", full}, codeUsage, "is not empty"},
	} {
		if got := run(t, "", append([]string{"store", "test"}, tc.args...)...); got.code != tc.code ||
			!strings.Contains(got.stderr, tc.want) {
			t.Errorf("%v: want %d and %q, got %s", tc.args, tc.code, tc.want, got)
		}
	}
	if _, err := os.Stat(filepath.Join(full, "mine")); err != nil {
		t.Error(err)
	}
	if left, err := os.ReadDir(os.TempDir()); err != nil || len(left) > 0 {
		t.Errorf("tests of nothing have left %v, %v", left, err)
	}
}

// Adoption, including a dry run, reports if the directory is already a partition.
func TestAdoptSaysWhatTheDirectoryIs(t *testing.T) {
	a := serveAnswers(t)
	redis := []string{"redis-server (process 812)"}
	for _, tc := range []struct {
		flag   string
		answer *planev1.AdoptDirectoryResponse
		want   string
	}{
		{"--dry-run", &planev1.AdoptDirectoryResponse{Users: redis},
			"can be adopted; redis-server (process 812) uses it"},
		{"--dry-run", &planev1.AdoptDirectoryResponse{Users: redis, Revision: 7},
			"is the partition main/0; redis-server (process 812) uses it"},
		{"--dry-run", &planev1.AdoptDirectoryResponse{Revision: 7}, "is the partition main/0; no process uses it"},
		{"--start", &planev1.AdoptDirectoryResponse{Revision: 7},
			"is the partition main/0; the agent starts its service"},
	} {
		a.script(tc.answer)
		got := run(t, "", "store", "adopt", "main", "--store", "redis", "--node", "n1", "--dir", "/var/lib/redis/",
			tc.flag, "--addr", a.address)
		if got.code != codeDone || got.stdout != "/var/lib/redis on n1 "+tc.want+"\n" {
			t.Errorf("%s: got %s, want %q", tc.flag, got, tc.want)
		}
		req := a.requests()[len(a.requests())-1].(*planev1.AdoptDirectoryRequest)
		if req.GetStart() != (tc.flag == "--start") || req.GetDryRun() != (tc.flag == "--dry-run") {
			t.Errorf("%s: asked %v", tc.flag, req)
		}
	}
}
