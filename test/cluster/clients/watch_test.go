package clients_test

import (
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	"github.com/naradctl/naradctl-plane/client"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/proto/naradplane/v1/planev1connect"
	"github.com/naradctl/naradctl-plane/test/rig/harness"
	"github.com/naradctl/naradctl-plane/test/rig/must"
	"github.com/naradctl/naradctl-plane/test/rig/need"
)

// nginxConf is a minimal proxy configuration. It keeps nginx's default response buffering.
const nginxConf = `daemon off; pid nginx.pid; error_log stderr;
events {}
http {
  access_log off;
  client_body_temp_path body; proxy_temp_path proxy; fastcgi_temp_path fastcgi; uwsgi_temp_path uwsgi; scgi_temp_path scgi;
  server {
    listen %s;
    location / { proxy_pass http://%s; proxy_http_version 1.1; proxy_read_timeout 4s; }
  }
}
`

// startNginx runs nginx in front of a controller, with an idle timeout of four seconds.
func startNginx(t *testing.T, target string) string {
	t.Helper()
	address := harness.FreeAddress()
	dir := t.TempDir()
	must.OK(t, os.WriteFile(filepath.Join(dir, "nginx.conf"), fmt.Appendf(nil, nginxConf, address, target), 0o600))
	cmd := exec.Command("nginx", "-p", dir, "-c", "nginx.conf", "-e", "stderr")
	cmd.Stderr = os.Stderr
	must.OK(t, cmd.Start())
	t.Cleanup(func() {
		_ = cmd.Process.Signal(os.Interrupt)
		_ = cmd.Wait()
	})
	must.OK(t, harness.Poll(within(t, 20*time.Second), "nginx serves", func() error {
		res, err := http.Get("http://" + address + "/healthz")
		if err == nil {
			err = res.Body.Close()
		}
		return err
	}))
	return address
}

// TestWatchThroughNginx checks that an HTTP/1.1 watch through nginx delivers changes without buffering, and that an
// idle stream outlives the idle timeout.
func TestWatchThroughNginx(t *testing.T) {
	t.Parallel()
	need.Slow(t)
	need.Programs(t, "nginx")
	ctx := within(t, 3*time.Minute)
	address := startNginx(t, live.cluster.Controllers[1].Address)
	c := dial(t, client.Options{})
	plain := &http.Client{Transport: &http.Transport{}} // HTTP/1.1 alone
	nodes := planev1connect.NewNodeServiceClient(connect.NewClient(connecthttp.NewTransport(plain, "http://"+address)))
	stream, err := nodes.WatchRoutes(ctx, &planev1.WatchRoutesRequest{})
	must.OK(t, err)
	defer stream.Close()
	seen := make(chan string, 100)
	ended := make(chan error, 1)
	go func() {
		for {
			m, err := stream.Receive()
			if err != nil {
				ended <- err
				return
			}
			for _, d := range m.GetDelta().GetChanges() {
				if topic := d.GetTopic(); topic != nil {
					seen <- topic.GetName()
				}
			}
		}
	}()
	shown := func(name string) {
		t.Helper()
		create(t, c, name, 1)
		for {
			select {
			case got := <-seen:
				if got == name {
					return
				}
			case err := <-ended:
				t.Fatalf("the stream ended before %s was shown: %v", name, err)
			case <-ctx.Done():
				t.Fatalf("%s was not shown while the stream was open", name)
			}
		}
	}
	for i := range 5 {
		shown(fmt.Sprintf("nginx-%d", i))
	}
	quiet(ctx, 9*time.Second) // longer than two idle time-outs
	shown("nginx-end")
}
