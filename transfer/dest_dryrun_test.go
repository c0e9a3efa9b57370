package transfer

import (
	"context"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/extension"
	"github.com/naradctl/naradctl-plane/test/rig/memnet"
	"github.com/naradctl/naradctl-plane/transfer/store"
)

// busyOwner is a control plane that names an owner, and that owner's store.
type busyOwner struct {
	ControlPlane
	store.PartitionStore
	extension.PageSource
	address string
	changed cluster.Bytes
}

func (o *busyOwner) ReadMove(context.Context, cluster.PartitionID, cluster.MoveID) (MoveView, error) {
	return MoveView{Owner: &cluster.Node{Address: o.address}}, nil
}

func (o *busyOwner) SampleChanges(context.Context, cluster.PartitionID) extension.ChangeSample {
	return extension.ChangeSample{Compared: 1 << 30, Changed: o.changed, Window: time.Second}
}

// serveInMemory runs an HTTP server that works under synctest.Test.
func serveInMemory(t *testing.T, h http.Handler) (url string, client *http.Client) {
	var network memnet.Network
	ln, server := network.Listen(), &http.Server{Handler: h}
	go func() { _ = server.Serve(ln) }() // synctest.Test waits for the goroutine
	t.Cleanup(func() { _ = server.Close() })
	return "http://" + ln.Addr().String(), &http.Client{Transport: &http.Transport{DialContext: network.DialContext}}
}

func TestADryRunAddsWhatTheLinkCannotCarryBeforeTheFreeze(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for name, c := range map[string]struct {
			changed     cluster.Bytes
			older, adds bool
		}{"busy": {100 << 20, false, true}, "idle": {}, "older": {100 << 20, true, false}} {
			owner := &busyOwner{changed: c.changed}
			s := &Source{cfg: SourceConfig{Node: Node{Store: owner}}}
			handler := s.Handler()
			if c.older {
				handler = http.NotFoundHandler()
			}
			url, client := serveInMemory(t, handler)
			owner.address = url
			m := &Mover{limiter: newPace(10 << 20), cfg: MoverConfig{Node: Node{
				Control: owner, HTTP: client, BaseURL: func(a string) string { return a }, Runtime: Goroutines(),
				CallTimeout: time.Minute,
			}}}
			m.mu.settings = cluster.DefaultSettings()
			plan := m.forecastTail(t.Context(), cluster.PartitionID{Topic: 1}, store.Plan{Pause: time.Second}, 1<<30)
			if c.adds && (plan.Pause < time.Minute || len(plan.Notes) != 1) || !c.adds && plan.Pause != time.Second {
				t.Errorf("%s: %+v", name, plan)
			}
		}
	})
}
