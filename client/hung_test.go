package client

import (
	"context"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/proto/naradnode/v1/nodev1connect"
	planev1 "github.com/naradctl/naradctl-plane/proto/naradplane/v1"
)

// pausedAgent answers nothing until it is resumed.
type pausedAgent struct {
	nodev1connect.UnimplementedDataServiceHandler
	address  string
	resume   func()
	produced chan *nodev1.ProduceRequest
	extended chan *nodev1.ExtendRequest
}

func startPausedAgent(t *testing.T) *pausedAgent {
	paused, resume := context.WithCancel(t.Context())
	a := &pausedAgent{
		resume: resume, produced: make(chan *nodev1.ProduceRequest, 10), extended: make(chan *nodev1.ExtendRequest, 10),
	}
	server, mux := connect.NewServer(), http.NewServeMux()
	nodev1connect.RegisterDataServiceHandler(server, a)
	connecthttp.Mount(mux, server)
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		<-paused.Done()
		mux.ServeHTTP(w, r)
	}))
	t.Cleanup(s.Close)
	a.address = s.Listener.Addr().String()
	return a
}

func (a *pausedAgent) Produce(_ context.Context, req *nodev1.ProduceRequest) (*nodev1.ProduceResponse, error) {
	a.produced <- req
	return &nodev1.ProduceResponse{Accepted: 1}, nil
}

func (a *pausedAgent) Consume(context.Context, *nodev1.ConsumeRequest) (*nodev1.ConsumeResponse, error) {
	return &nodev1.ConsumeResponse{Records: []*nodev1.ConsumedRecord{{Receipt: "late"}}}, nil
}

func (a *pausedAgent) Extend(_ context.Context, req *nodev1.ExtendRequest) (*nodev1.ExtendResponse, error) {
	a.extended <- req
	return &nodev1.ExtendResponse{}, nil
}

func TestProduceLeavesAHungOwnerUnlessItsKeyIsPinned(t *testing.T) {
	owner, other := startPausedAgent(t), startPausedAgent(t)
	other.resume()
	c, err := New(Options{Controllers: []string{other.address}, AttemptTimeout: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	changes := []*planev1.Change{node("owner", true, false), node("other", true, false), owned(0, "owner")}
	changes[0].GetNode().Address, changes[1].GetNode().Address = owner.address, other.address
	c.routes.of["orders"] = newTable()
	c.routes.of["orders"].apply(Event{Reset: true, Changes: changes})
	req := &nodev1.ProduceRequest{Topic: "orders", Records: []*nodev1.ProduceRecord{{Key: []byte("k")}}}
	produce := func(timeout time.Duration) error {
		ctx, cancel := context.WithTimeout(t.Context(), timeout)
		defer cancel()
		_, err := c.Data().Produce(ctx, req)
		return err
	}
	if err := produce(time.Minute); err != nil {
		t.Fatal(err)
	}
	if got := <-other.produced; !got.GetQueue() {
		t.Error("the second agent was not told to queue the record")
	}
	c.routes.updatePins("orders", req.GetRecords(), "owner", time.Now())
	if err := produce(2*probeAfter + probeTimeout); err == nil {
		t.Error("a record overtook those queued at the hung agent")
	}
}

func TestRecordsOfATimedOutConsumeAreReleased(t *testing.T) {
	agent := startPausedAgent(t)
	c, err := New(Options{Agents: []string{agent.address}, AttemptTimeout: 10 * time.Millisecond})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	ctx, cancel := context.WithCancel(t.Context())
	_, err = c.Data().Consume(ctx, &nodev1.ConsumeRequest{Topic: "orders"})
	cancel()
	if err == nil {
		t.Fatal("a hung agent answered")
	}
	agent.resume()
	select {
	case req := <-agent.extended:
		if !slices.Equal(req.GetReceipts(), []string{"late"}) ||
			req.GetVisibilityTimeout().AsDuration() != time.Second {
			t.Errorf("released with %v", req)
		}
	case <-time.After(time.Minute):
		t.Fatal("the records stay reserved")
	}
}
