package frames

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	nodev1 "github.com/naradctl/naradctl-plane/proto/naradnode/v1"
	"github.com/naradctl/naradctl-plane/proto/naradnode/v1/nodev1connect"
)

func TestOnlyOneMessageIsReceived(t *testing.T) {
	for kind, want := range map[connect.StreamType]connect.Code{
		connect.StreamTypeUnary:  connect.CodeOutOfRange,
		connect.StreamTypeServer: connect.CodeUnimplemented,
		connect.StreamTypeBidi:   connect.CodeUnimplemented,
	} {
		s := newSite(t, true, false, count)
		spec := connect.Spec{Procedure: "/test/ReadTwice", StreamType: kind}
		readTwice := func(_ context.Context, _ connect.Spec, stream connect.ServerStream) error {
			if first := stream.Receive(request("")); first == nil && errors.Is(stream.Receive(request("")), io.EOF) {
				return connect.NewError(connect.CodeOutOfRange, "end of stream")
			}
			return errors.New("the stream does not end")
		}
		s.handler.Calls.Register(connect.Method{Spec: spec, Handler: readTwice})
		if err := s.transport.Call(t.Context(), noTimeout, spec, request("x"),
			request("")); connect.CodeOf(err) != want {
			t.Errorf("%v: got %v, want %s", kind, err, want)
		}
	}
}

func TestSizeLimitIsExact(t *testing.T) {
	s := newSite(t, true, false, count)
	fits := 2*limit - proto.Size(request(strings.Repeat("x", limit)))
	if _, err := s.data.Produce(t.Context(), request(strings.Repeat("x", fits))); err != nil {
		t.Errorf("at the limit: %v", err)
	}
	_, err := s.data.Produce(t.Context(), request(strings.Repeat("x", fits+1)))
	if connect.CodeOf(err) != connect.CodeResourceExhausted {
		t.Errorf("one byte over the limit: %v", err)
	}
}

func TestClientThatStopsReadingIsDisconnected(t *testing.T) {
	s := newSite(t, true, false, func(context.Context, *nodev1.ProduceRequest) (*nodev1.ProduceResponse, error) {
		return &nodev1.ProduceResponse{WaitingAt: strings.Repeat("x", limit)}, nil
	})
	s.handler.WriteTimeout = time.Second
	deadline := time.Now().Add(time.Minute)
	c, err := s.transport.dial(t.Context(), deadline)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	for err == nil {
		err = write(c, nodev1connect.DataServiceProduceProcedure, request(strings.Repeat("x", 4096)))
	}
	if !time.Now().Before(deadline) {
		t.Errorf("the server kept the connection: %v", err)
	}
}

func TestDisconnectCancelsAnyCall(t *testing.T) {
	ctx, disconnect := context.WithCancel(t.Context())
	cancelled := make(chan struct{})
	s := newSite(t, true, false, func(ctx context.Context, _ *nodev1.ProduceRequest) (*nodev1.ProduceResponse, error) {
		disconnect()
		<-ctx.Done()
		close(cancelled)
		return nil, ctx.Err()
	})
	_, err := s.data.Produce(ctx, request("x"))
	select {
	case <-cancelled:
	case <-time.After(time.Minute):
		t.Errorf("the handler still runs after the client got %v", err)
	}
}
