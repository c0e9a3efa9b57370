package stores

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/naradctl/naradctl-plane/driver"
	"github.com/naradctl/naradctl-plane/driver/drivertest"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/test/rig/need"
)

// TestEngines runs the checks of "store test" on the recipes of docs/engines.md. The test calls the suite directly,
// because the command would start a process for each of several thousand requests. TestTenants covers SQLite.
func TestEngines(t *testing.T) {
	t.Parallel()
	need.Slow(t)
	need.Programs(t, "go")
	engines := must.Get(BuildEngines(t.TempDir()))
	for _, name := range Engines {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			host := must.Get(NewEngine(engines, name, ShortDir(t)))
			defer host.Stop()
			d := must.Get(driver.Dial(host.Driver(), 1))
			defer d.Shutdown()
			request := func(method, body string) func(context.Context, driver.Partition, string) error {
				return func(ctx context.Context, p driver.Partition, key string) error {
					_, err := Shard{host.process.Address, p.Name}.call(ctx, method, url.Values{"key": {key}}, body)
					return err
				}
			}
			// The values are large enough that Pebble flushes and compacts while the suite observes its files.
			write, read := request(http.MethodPut, strings.Repeat("x", 4<<10)), request(http.MethodGet, "")
			_, err := drivertest.Run(t.Context(), drivertest.Subject{
				Driver: d, Dir: t.TempDir(), Write: write, Read: read,
				Restart: func(context.Context) error { return errors.Join(host.Stop(), host.Start()) },
			}, func(r drivertest.Result) {
				if r.Problem != "" || r.Warning != "" {
					t.Errorf("%+v", r)
				}
			})
			must.OK(t, err)

			ctx, p := t.Context(), driver.Partition{Name: "fenced/0", Directory: filepath.Join(t.TempDir(), "data")}
			must.OK(t, errors.Join(d.Open(ctx, p, true), write(ctx, p, "key")))
			must.Get(d.Freeze(ctx, p))
			must.OK(t, os.Rename(p.Directory, p.Directory+".away"))
			if err := read(ctx, p, "key"); (err == nil) != (name == "bbolt") {
				t.Errorf("only bbolt serves reads in a freeze, but this read returned %v", err)
			}
		})
	}
}
