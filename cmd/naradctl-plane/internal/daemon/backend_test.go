package daemon

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.opentelemetry.io/otel/metric/noop"
	"go.uber.org/zap"

	"github.com/naradctl/naradctl-plane/client"
	"github.com/naradctl/naradctl-plane/consensus"
	"github.com/naradctl/naradctl-plane/consensus/memory"
	"github.com/naradctl/naradctl-plane/internal/config"
	"github.com/naradctl/naradctl-plane/internal/host/datadir"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
	"github.com/naradctl/naradctl-plane/test/rig/eventually"
	"github.com/naradctl/naradctl-plane/test/rig/must"
)

func TestEveryBackendIsComplete(t *testing.T) {
	for name, kind := range backends {
		if kind.marker == "" || kind.open == nil || kind.first == nil || kind.clusterOf == nil {
			t.Errorf("%s lacks a required field", name)
		}
		c := config.DefaultConfig()
		c.Controller.Backend = name
		if err := fmt.Sprint(c.ValidateController()); strings.Contains(err, fmt.Sprintf("is %q", name)) {
			t.Errorf("the configuration does not accept %s: %s", name, err)
		}
		dir := t.TempDir()
		first := must.Get(kind.first(dir, "cluster", consensus.Member{
			ID: 1, Name: "c1", Address: "localhost:1", Role: consensus.Voter,
		}))
		must.OK(t, first.close())
		if _, err := os.Stat(filepath.Join(dir, kind.identity)); err != nil || !datadir.IsController(dir) {
			t.Errorf("a directory of %s is not recognized as a controller's: %v", name, err)
		}
		for other, reader := range backends {
			if id, err := reader.clusterOf(first.metadata); (err == nil && id == "cluster") != (other == name) {
				t.Errorf("%s reads the metadata of %s as %q: %v", other, name, id, err)
			}
		}
	}
}

type inMemory struct{ consensus.Backend }

func (inMemory) ClusterID() string { return "in-memory" }

// An entry in backends suffices to run a controller on another backend.
func TestAnotherBackend(t *testing.T) {
	open := func(n *controllerNode, _ context.Context) (openedBackend, error) {
		lock, err := datadir.Acquire(n.cfg.DataDir, datadir.Controller, n.cfg.Name)
		if err != nil {
			return openedBackend{}, err
		}
		t.Cleanup(func() { _ = lock.Close() })
		start := func(_ context.Context, sm consensus.StateMachine) (runningBackend, error) {
			b, err := memory.NewCluster(1).Start(1, sm)
			return inMemory{b}, err
		}
		return openedBackend{start: start, close: lock.Close}, nil
	}
	backends["memory"] = backendKind{marker: "memory", open: open}
	defer delete(backends, "memory")

	cfg, ln := config.DefaultConfig().Controller, must.Get(net.Listen("tcp", "127.0.0.1:0"))
	cfg.Name, cfg.Backend, cfg.DataDir, cfg.Listen = "c1", "memory", t.TempDir(), ln.Addr().String()
	ctx, stop := context.WithCancel(t.Context())
	n := must.Get(openController(ctx, cfg, ln, nil, nil, zap.NewNop(), noop.Meter{}))
	ended := make(chan error)
	go func() { ended <- n.run(ctx, http.NotFoundHandler(), func() {}) }()
	defer func() { stop(); must.OK(t, <-ended) }()

	c := must.Get(client.New(client.Options{Controllers: []string{cfg.Listen}}))
	defer c.Close()
	eventually.Holds(t, "the controller commits a command", func() bool {
		_, err := c.Cluster().UpdateSettings(ctx, &planev1.UpdateSettingsRequest{
			Settings: &planev1.Settings{MaxPasses: new(uint32(7))},
		})
		return err == nil
	})
	got := must.Get(c.Cluster().GetSettings(ctx, &planev1.GetSettingsRequest{}))
	if got.GetSettings().GetMaxPasses() != 7 {
		t.Errorf("the settings are %v", got)
	}
}
