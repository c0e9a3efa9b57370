package transfer

import (
	"context"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/naradctl/naradctl-plane/internal/cluster"
	"github.com/naradctl/naradctl-plane/internal/extension"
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

func TestADryRunAddsWhatTheLinkCannotCarryBeforeTheFreeze(t *testing.T) {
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
		source := httptest.NewServer(handler)
		defer source.Close()
		owner.address = source.URL
		m := &Mover{limiter: newPace(10 << 20), cfg: MoverConfig{Node: Node{
			Control: owner, HTTP: source.Client(), BaseURL: func(a string) string { return a }, Runtime: Goroutines(),
			CallTimeout: time.Minute,
		}}}
		m.mu.settings = cluster.DefaultSettings()
		plan := m.forecastTail(t.Context(), cluster.PartitionID{Topic: 1}, store.Plan{Pause: time.Second}, 1<<30)
		if c.adds && (plan.Pause < time.Minute || len(plan.Notes) != 1) || !c.adds && plan.Pause != time.Second {
			t.Errorf("%s: %+v", name, plan)
		}
	}
}
