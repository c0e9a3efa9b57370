package client

import (
	"context"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"

	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/proto/naradnode/v1/nodev1connect"
)

// staleAgent delivers three records once, and refuses to extend the first two.
type staleAgent struct {
	nodev1connect.UnimplementedDataServiceHandler
	delivered atomic.Bool
}

func (a *staleAgent) Consume(ctx context.Context, _ *nodev1.ConsumeRequest) (*nodev1.ConsumeResponse, error) {
	if a.delivered.Swap(true) {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return &nodev1.ConsumeResponse{Records: []*nodev1.ConsumedRecord{
		{Receipt: "started"}, {Receipt: "stale", Offset: 1}, {Receipt: "unreachable", Offset: 2},
	}}, nil
}

func (*staleAgent) Extend(context.Context, *nodev1.ExtendRequest) (*nodev1.ExtendResponse, error) {
	return &nodev1.ExtendResponse{Errors: []*nodev1.ReceiptError{
		{Receipt: "started", Reason: "STALE_RECEIPT"}, {Receipt: "stale", Reason: "STALE_RECEIPT"},
		{Receipt: "unreachable", Reason: "NO_LEADER"},
	}}, nil
}

func TestPrefetchedRecordsWithEndedReservationsAreDropped(t *testing.T) {
	server, mux := connect.NewServer(), http.NewServeMux()
	nodev1connect.RegisterDataServiceHandler(server, &staleAgent{})
	connecthttp.Mount(mux, server)
	agent := httptest.NewServer(mux)
	defer agent.Close()
	c, err := New(Options{Agents: []string{agent.Listener.Addr().String()}})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	k := c.Consumer("t", ConsumerOptions{Group: "g", Visibility: time.Hour})
	defer k.Close(t.Context())
	for _, want := range []uint64{0, 2} {
		if m, err := k.Next(t.Context()); err != nil || m.Offset != want {
			t.Fatalf("got %v, %v; want offset %d", m, err, want)
		}
		if err := k.extend(t.Context(), time.Hour); err != nil {
			t.Fatal(err)
		}
	}
}
